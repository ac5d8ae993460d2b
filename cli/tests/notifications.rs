//! Tests `notify` with receivers that reject messages or ask for a pause, and as a service behind a corporate proxy.

use std::fs;

use crate::leases::{ChildGuard, SYSTEMCTL, write_script};
use crate::live::free_port;
use crate::on_a_cluster::World;

/// A webhook receiver in Python. It asks for a pause of 7 s while the file `busy` exists, and rejects messages that
/// contain `blocked`.
const RECEIVER: &str = r#"
import http.server, os, sys
class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"])).decode()
        status = 429 if os.path.exists("busy") else 400 if "blocked" in body else 200
        print(status, body, flush=True)
        self.send_response(status)
        if status == 429:
            self.send_header("retry-after", "7")
        self.end_headers()
server = http.server.HTTPServer(("127.0.0.1", int(sys.argv[1])), Receiver)
print("listening", flush=True)
server.serve_forever()
"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_message_does_not_hold_up_later_ones_and_a_pause_is_kept() {
    let world = World::with_a_bot().await;
    let port = free_port();
    fs::write(world.path("receiver.py"), RECEIVER).unwrap();
    let receiver = format!("exec python3 receiver.py {port} >chat 2>/dev/null");
    let _chat = ChildGuard(world.line(&receiver).spawn().unwrap());
    world.wait_for_log("chat", "listening").await;
    world.put("ops/webhook", format!("http://127.0.0.1:{port}/x").as_bytes());

    write_script(&world.path("bin/systemctl"), SYSTEMCTL);
    let proxy = r#"HTTPS_PROXY='http://user:p$w@127.0.0.1:9' NO_PROXY=127.0.0.1"#;
    let install = "symbolon notify install --user --yes --to ops/webhook --timeout 60s";
    world.expect_exit(0, &format!("{proxy} PATH=$PWD/bin:$PATH {install}"));
    let unit = world.expect_exit(0, "cat .config/systemd/user/*.service");
    assert!(unit.contains("EnvironmentFile=") && !unit.contains("user:p"), "{unit}");
    let load_env_file = "stat -c %a .config/systemd/user/*.env; . .config/systemd/user/*.env; echo $HTTPS_PROXY";
    world.expect_output(0, load_env_file, "600\nhttp://user:p$w@127.0.0.1:9");

    world.expect_exit(0, "symbolon agent change billing-bot --purpose blocked");
    world.expect_exit(0, "symbolon allow billing-bot --read prod/payroll/ --expires 1d");
    world.wait_for_log("chat", "has rejected a message").await;
    world.wait_for_log("chat", "added policies/billing-bot").await;

    world.expect_exit(0, "touch busy; symbolon agent change billing-bot --purpose later");
    world.wait_for_log("unit.log", "answers 429; retrying in 7 s").await;
}
