//! The fuzzing target for the bodies of requests. It panics if a property does not hold.

use symbolon_accounts::password::Password;
use symbolon_leases::messages::{LeaseId, LeaseRequest};

/// Parses `body` as a lease request, and checks that an accepted lease id has only one spelling and gives an account
/// name that SQL and Redis accept without quoting.
pub fn request(body: &[u8]) {
    let Ok(LeaseRequest { lease_id, .. }) = serde_json::from_slice::<LeaseRequest<Password>>(body) else {
        return;
    };
    assert!(lease_id.id.to_string().bytes().all(|byte| byte.is_ascii_alphanumeric()));
    assert_eq!(lease_id.creation_path().matches('/').count(), 4);
    assert_eq!(LeaseId::try_from(String::from(lease_id.clone())), Ok(lease_id));
}
