//! The web console: read-only pages about a cluster, served on the loopback interface.
//!
//! Every request passes `guard.rs` first, and `routes.rs` then picks one of the `pages`. The data comes from
//! [`symbolon_monitor`], which can neither read a value nor sign a change.
#![forbid(unsafe_code)]

mod charts;
mod commands;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod guard;
mod layout;
mod pages;
#[cfg(test)]
mod protection_tests;
mod routes;
mod searches;
mod server;
mod text;
mod urls;
mod view;
mod widgets;

use std::io;
use std::rc::Rc;

use symbolon_monitor::Monitor;

use crate::routes::Site;
pub use crate::server::Server;

/// What the console shows about the connection to its cluster.
#[derive(Debug, Clone)]
pub struct Connection {
    /// The name by which the user knows the cluster, such as that of a context.
    pub cluster_name: String,
    /// The options that make a command use the same cluster, such as `--context prod`.
    pub options: Vec<(&'static str, String)>,
}

/// Serves the pages about a cluster. It returns when the user has made no request for an hour.
pub async fn serve(server: &Server, monitor: Monitor, connection: Connection) -> io::Result<()> {
    let site = Rc::new(Site::new(monitor, connection, server.instance()));
    let respond = {
        let site = Rc::clone(&site);
        async move |request: http::request::Parts| site.respond(&request).await
    };
    tokio::select! {
        result = server.run(respond) => result,
        never = site.monitor.run() => match never {},
    }
}
