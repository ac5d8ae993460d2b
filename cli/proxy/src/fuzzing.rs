//! The fuzzing target for a program's requests. It panics if a property does not hold.

use http::{HeaderName, HeaderValue, Request, header};

use crate::host::{HTTPS_PORT, Target};
use crate::request;

/// Fuzzes the proxy's rewriting of a request inside a tunnel. Panics unless the forwarded request goes to the tunnel's
/// host, without hop-by-hop header fields and without the URL parameter that holds an API key.
///
/// The lines of `data` are the tunnel's target, the request's target, and then the header fields.
pub fn request(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let mut lines = text.lines();
    let Ok(target) = Target::parse(lines.next().unwrap_or_default(), HTTPS_PORT) else {
        return;
    };
    assert!(Target::parse(&target.to_string(), HTTPS_PORT).is_ok_and(|reparsed| reparsed == target));
    let Ok(request) = Request::builder().uri(lines.next().unwrap_or("/")).body(()) else {
        return;
    };
    let (mut parts, ()) = request.into_parts();
    for (name, value) in lines.filter_map(|line| line.split_once(':')).take(100) {
        if let (Ok(name), Ok(value)) = (name.parse::<HeaderName>(), HeaderValue::from_str(value.trim())) {
            parts.headers.append(name, value);
        }
    }
    if request::check_host(&parts, &target).is_err() {
        return;
    }
    request::strip_hop_by_hop_headers(&mut parts.headers);
    assert!(!parts.headers.contains_key(header::PROXY_AUTHORIZATION));
    if let Ok(uri) = request::upstream_uri(&parts.uri, &target, |name| name == "key") {
        assert_eq!(uri.authority().map(ToString::to_string), Some(target.to_string()));
        assert!(
            uri.query()
                .unwrap_or_default()
                .split('&')
                .all(|pair| !pair.starts_with("key="))
        );
    }
}
