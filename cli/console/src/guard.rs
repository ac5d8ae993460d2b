//! Protects the console from web sites and from other programs on this machine. Every request passes [`Guard::check`]
//! before it reaches a page.

use std::io;
use std::time::Duration;

use http::header::{ALLOW, COOKIE, HOST, SET_COOKIE};
use http::request::Parts;
use http::{HeaderName, HeaderValue, Method, StatusCode};
use maud::html;
use subtle::ConstantTimeEq;
#[cfg(feature = "sabotage")]
use symbolon_sabotage::Bug;
use tokio::time::Instant;

use crate::layout::bare_page;
use crate::server::{Response, html_response};

/// The time within which a login link must be used.
const LINK_LIFETIME: Duration = Duration::from_secs(60);
/// The console ends when its user has made no request for this long.
const IDLE_LIMIT: Duration = Duration::from_secs(3_600);
/// The prefix makes browsers send the cookie to exactly one host name, and lets no other host set it.
const COOKIE_NAME: &str = "__Host-symbolon";
const LOGIN_PATH: &str = "/enter";
/// The response header by which an open page recognizes this console. Requests never contain its value, so a program
/// that later listens on the same port cannot learn it.
const INSTANCE_HEADER: &str = "symbolon-instance";

const SECURITY_HEADERS: [(&str, &str); 7] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; \
         form-action 'self'; frame-ancestors 'none'; base-uri 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    ("referrer-policy", "no-referrer"),
    ("cache-control", "no-store"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
];

/// 128 random bits in hexadecimal. It can be neither printed nor cloned.
struct Token(String);

impl Token {
    fn generate() -> io::Result<Self> {
        random_hex::<16>().map(Self)
    }

    fn matches(&self, candidate: &str) -> bool {
        self.0.as_bytes().ct_eq(candidate.as_bytes()).into()
    }
}

fn random_hex<const BYTES: usize>() -> io::Result<String> {
    let mut bytes = [0; BYTES];
    getrandom::fill(&mut bytes).map_err(|error| io::Error::other(format!("no random numbers: {error}")))?;
    Ok(hex::encode(bytes))
}

fn random_host() -> io::Result<String> {
    Ok(format!("{}.localhost", random_hex::<8>()?))
}

/// A login link that has not been used.
struct Link {
    token: Token,
    /// The cookie that the browser gets for it.
    cookie: Token,
    expires: Instant,
}

/// The state of the console's only login.
pub(crate) struct Guard {
    /// A random host name. Cookies ignore ports, so under `localhost` every local server would receive the cookie.
    /// Each link has a new name, because anyone who knows it can send the browser to that name on another port.
    host: String,
    instance: String,
    link: Option<Link>,
    cookie: Option<Token>,
    last_used: Instant,
}

impl Guard {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self {
            host: random_host()?,
            instance: random_hex::<16>()?,
            link: None,
            cookie: None,
            last_used: Instant::now(),
        })
    }

    pub(crate) fn instance(&self) -> &str {
        &self.instance
    }

    /// Returns a new login link. The earlier link and login end, which locks out a thief of either.
    pub(crate) fn new_link(&mut self, port: u16) -> io::Result<String> {
        let link = Link {
            token: Token::generate()?,
            cookie: Token::generate()?,
            expires: Instant::now() + LINK_LIFETIME,
        };
        self.host = random_host()?;
        let url = format!("http://{}:{port}{LOGIN_PATH}?once={}", self.host, link.token.0);
        self.link = Some(link);
        self.last_used = Instant::now();
        #[cfg(feature = "sabotage")]
        if Bug::ConsoleKeepsLogin.on() {
            return Ok(url);
        }
        self.cookie = None;
        Ok(url)
    }

    /// Returns when the console ends, unless its user makes another request.
    pub(crate) fn idle_deadline(&self) -> Instant {
        self.last_used + IDLE_LIMIT
    }

    /// Returns the guard's own response to a request, or `None` if the request may reach the pages.
    pub(crate) fn check(&mut self, request: &Parts) -> Option<Response> {
        #[cfg(feature = "sabotage")]
        if Bug::ConsoleStaysAwake.on() {
            self.last_used = Instant::now();
        }
        let mut response = if !self.has_own_host(request) {
            refusal(
                StatusCode::FORBIDDEN,
                "Open the newest link that symbolon console has printed.",
            )
        } else if !is_read_only(&request.method) {
            let mut response = refusal(StatusCode::METHOD_NOT_ALLOWED, "The console changes nothing.");
            response
                .headers_mut()
                .insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
            response
        } else if request.uri.path() == LOGIN_PATH {
            self.log_in(request)
        } else if !self.has_cookie(request) {
            refusal(
                StatusCode::FORBIDDEN,
                "This browser is not logged in. Press Enter in the terminal that runs symbolon console, and open the \
                 new link. If that leads here again, use Chrome, Edge or Firefox, with cookies allowed. Safari does not \
                 accept the console's cookie.",
            )
        } else {
            self.last_used = Instant::now();
            return None;
        };
        #[cfg(feature = "sabotage")]
        if Bug::ConsoleBareErrors.on() {
            return Some(response);
        }
        add_security_headers(&mut response);
        Some(response)
    }

    /// Adds the protective headers to a page's response.
    pub(crate) fn protect(&self, mut response: Response) -> Response {
        add_security_headers(&mut response);
        if let Ok(instance) = HeaderValue::from_str(&self.instance) {
            response.headers_mut().insert(INSTANCE_HEADER, instance);
        }
        response
    }

    /// Rejecting other host names stops DNS rebinding. The port does not matter, so that `ssh -L` works.
    fn has_own_host(&self, request: &Parts) -> bool {
        #[cfg(feature = "sabotage")]
        if Bug::ConsoleAnyHost.on() {
            return true;
        }
        let mut hosts = request.headers.get_all(HOST).iter();
        let (Some(Ok(host)), None) = (hosts.next().map(HeaderValue::to_str), hosts.next()) else {
            return false;
        };
        let (name, port) = host.split_once(':').unwrap_or((host, "80"));
        let is_own_name = name.to_ascii_lowercase().as_bytes().ct_eq(self.host.as_bytes());
        bool::from(is_own_name) && port.parse::<u16>().is_ok() && request.uri.authority().is_none()
    }

    fn has_cookie(&self, request: &Parts) -> bool {
        let headers = request.headers.get_all(COOKIE).iter();
        let cookies = headers
            .filter_map(|header| header.to_str().ok())
            .flat_map(|header| header.split(';'));
        let mut values = cookies.filter_map(|cookie| cookie.trim().strip_prefix(COOKIE_NAME)?.strip_prefix('='));
        #[cfg(feature = "sabotage")]
        if Bug::ConsoleAnyCookie.on() {
            return values.next().is_some();
        }
        values.any(|value| self.cookie.as_ref().is_some_and(|cookie| cookie.matches(value)))
    }

    fn log_in(&mut self, request: &Parts) -> Response {
        // Browsers and terminals may fetch a link before the user opens it. That must not use it up.
        if request.method == Method::HEAD || request.headers.contains_key("sec-purpose") {
            return refusal(StatusCode::SERVICE_UNAVAILABLE, "The link works only when you open it.");
        }
        let token = request.uri.query().and_then(|query| query.strip_prefix("once="));
        let is_valid = |link: &mut Link| {
            #[cfg(feature = "sabotage")]
            if Bug::ConsoleLastingLink.on() {
                link.expires += IDLE_LIMIT;
            }
            token.is_some_and(|token| link.token.matches(token)) && Instant::now() < link.expires
        };
        let Some(link) = self.link.take_if(is_valid) else {
            return match self.has_cookie(request) {
                true => welcome(),
                false => refusal(
                    StatusCode::FORBIDDEN,
                    "This link has been used, or has expired. Press Enter in the terminal that runs symbolon console to \
                     get a new one. That also logs out anyone who has used this one.",
                ),
            };
        };
        #[cfg(feature = "sabotage")]
        if Bug::ConsoleReusableLink.on() {
            self.link = Some(Link {
                token: Token(link.token.0.clone()),
                cookie: Token(link.cookie.0.clone()),
                expires: link.expires,
            });
        }
        let mut response = welcome();
        let cookie = format!(
            "{COOKIE_NAME}={}; Path=/; Secure; HttpOnly; SameSite=Strict",
            link.cookie.0
        );
        if let Ok(cookie) = HeaderValue::from_str(&cookie) {
            response.headers_mut().insert(SET_COOKIE, cookie);
        }
        self.cookie = Some(link.cookie);
        self.last_used = Instant::now();
        response
    }
}

fn is_read_only(method: &Method) -> bool {
    #[cfg(feature = "sabotage")]
    if Bug::ConsoleAnyMethod.on() {
        return true;
    }
    [Method::GET, Method::HEAD].contains(method)
}

fn add_security_headers(response: &mut Response) {
    for (name, value) in SECURITY_HEADERS {
        let (name, value) = (HeaderName::from_static(name), HeaderValue::from_static(value));
        response.headers_mut().insert(name, value);
    }
}

/// Returns the page that follows a login. It is not a redirect, because browsers omit a `SameSite=Strict` cookie after
/// a redirect that began on another site.
fn welcome() -> Response {
    let refresh = html! { meta http-equiv="refresh" content="0; url=/"; };
    let body = html! { a href="/" { "Continue to the console" } };
    html_response(StatusCode::OK, bare_page(refresh, body))
}

fn refusal(status: StatusCode, advice: &str) -> Response {
    html_response(status, bare_page(html! {}, html! { (advice) }))
}
