//! The ways in which a test can make a fake node misbehave.

use std::sync::Arc;
use std::time::Duration;
use symbolon_crypto::Hash;
use symbolon_wire::v1;

/// A function that modifies a node's reply to a watch request.
pub type ChangeWatchReply = Arc<dyn Fn(&mut v1::WatchReply) + Send + Sync>;

/// The faults that a fake node simulates. By default, the node responds correctly.
#[derive(Clone, Default)]
pub struct Behaviour {
    /// Whether the node never responds.
    pub silent: bool,
    /// The delay before each response.
    pub delay: Duration,
    /// The error with which the node responds to every request.
    pub refuse: Option<v1::Error>,
    /// The error with which the node responds to logins, and to the requests of clients that have logged in before.
    pub refuse_logins: Option<v1::Error>,
    /// A byte count and an error. Once that many bytes of a request have arrived, the node stops reading and responds
    /// with the error.
    pub refuses_after_bytes: Option<(usize, v1::Error)>,
    /// The index up to which the node has applied the log, if it lags behind.
    pub lag_at: Option<u64>,
    /// Whether a lagging node applies the rest of the log when a request needs a later index.
    pub catches_up: bool,
    /// Whether the node sends a made-up fragment with a valid signature.
    pub wrong_fragment: bool,
    /// Whether the node sends a different fragment from the one that it signed.
    pub swapped_fragment: bool,
    /// Whether the node sends a ciphertext that differs from the one in the record that it signed.
    pub wrong_body: bool,
    /// Whether the node omits the stored version from read replies that should include it.
    pub no_body: bool,
    /// Whether the log grows before each read, as it does while others write.
    pub grows_log: bool,
    /// The error with which the node responds to reads that request the stored version.
    pub refuse_bodies: Option<v1::Error>,
    /// The client key that the node signs its read replies for, instead of the real one.
    pub for_client: Option<Hash>,
    /// The request hash that the node signs its read replies for, instead of the real one.
    pub for_request: Option<Hash>,
    /// Whether the node signs a wrong chain value for the anchor index.
    pub other_history: bool,
    /// Whether the node signs a wrong record hash for the version that is read.
    pub other_record: bool,
    /// Whether the node signs its group of replies with the wrong key.
    pub forged_signature: bool,
    /// Whether the node sends a different audit leaf from the one in its receipt.
    pub other_receipt: bool,
    /// Whether the node ignores `min_index` and responds from the state that it has.
    pub ignores_min_index: bool,
    /// Whether the node responds with invalid bytes.
    pub garbage: bool,
    /// Whether the node closes the connection instead of responding.
    pub loses_connection: bool,
    /// Whether the node applies commands, but closes the connection before responding.
    pub loses_answers: bool,
    /// Whether the node closes the connection without applying a submitted command.
    pub loses_commands: bool,
    /// Whether the node reports a recorded refusal as an error with the log index, like a node that refuses
    /// immediately.
    pub refuses_as_errors: bool,
    /// Whether the node applies commands, but reports that too few nodes have confirmed their fragments.
    pub never_confirms: bool,
    /// Whether the node applies commands, but reports that all nodes have confirmed a different write.
    pub confirms_another: bool,
    /// Whether the node applies commands, but never responds to requests that wait for confirmations.
    pub withholds_confirmations: bool,
    /// Whether the node applies commands, but reports that the version was destroyed before the nodes confirmed it.
    pub destroyed_before_confirmation: bool,
    /// The reply that the node sends to anchor requests.
    pub anchor: Option<v1::AnchorReply>,
    /// The outcome code that the node reports for commands, without applying them. 0 means success.
    pub lies_about_writes: Option<u32>,
    /// The version that the node reports as the latest of every secret.
    pub latest: Option<u64>,
    /// The log time that the node reports in path lookups, in ms. If it is set, the node does not respond to status
    /// requests.
    pub lookup_time_ms: Option<u64>,
    /// The log time that the node reports in its status, in ms.
    pub status_ms: Option<u64>,
    /// Whether the node waits for the others, and answers only with its rosters.
    pub is_booting: bool,
    /// The settings that the node reports for every secret.
    pub settings: Option<v1::SecretSettings>,
    /// A function that modifies the node's replies to watch requests.
    pub change_watch_reply: Option<ChangeWatchReply>,
    /// The log index up to which the node has forgotten changes. A watch that starts earlier fails.
    pub forgot_until: u64,
}

/// Returns the reply that a fake node sends to every OIDC login.
pub fn login() -> v1::LoginReply {
    v1::LoginReply {
        name: "platform:job".to_owned(),
        expires_ms: u64::MAX,
        ..v1::LoginReply::default()
    }
}
