//! The DNS server of a network in which every address leads to the proxy. Each name gets an address of its own, from
//! which the proxy later knows the requested host. No query leaves the machine.

use std::net::{IpAddr, Ipv4Addr};

use parking_lot::Mutex;
use tokio::net::UdpSocket;

use crate::host::Host;
use crate::limits::{DNS_NAMES_MAX, DNS_QUERY_BYTES_MAX};

/// The first fake IP address that the proxy's DNS server assigns to a host name. It is in 198.18.0.0/15, which no
/// public host uses (RFC 2544).
const FIRST_ADDRESS: u32 = u32::from_be_bytes([198, 18, 0, 1]);

/// Length of a DNS header in bytes.
const HEADER_BYTES: usize = 12;

/// The type and class of a query for an IPv4 address.
const TYPE_A_CLASS_IN: [u8; 4] = [0, 1, 0, 1];

/// A DNS server that gives each host name its own fake IP address, from which the proxy later learns the requested
/// host. It lists the names that the proxied program has looked up, and a name's index determines its address.
#[derive(Default)]
pub(crate) struct FakeDns(Mutex<Vec<Host>>);

impl FakeDns {
    /// Returns the host name to which this fake IP address was assigned. Any other address is itself returned as the
    /// host.
    pub(crate) fn host(&self, address: IpAddr) -> Option<Host> {
        let index = match address {
            IpAddr::V4(address) => u32::from(address).checked_sub(FIRST_ADDRESS),
            IpAddr::V6(_) => None,
        };
        let names = self.0.lock();
        let host = index.and_then(|number| names.get(usize::try_from(number).ok()?).cloned());
        host.or_else(|| address.to_string().parse().ok())
    }

    /// Returns the fake IPv4 address that stands for `host`, and assigns one if necessary. Returns `None` if no address
    /// is left.
    fn address(&self, host: Host) -> Option<Ipv4Addr> {
        let mut names = self.0.lock();
        let number = match names.iter().position(|name| *name == host) {
            Some(number) => number,
            None if names.len() < DNS_NAMES_MAX => {
                names.push(host);
                names.len() - 1
            }
            None => return None,
        };
        Some(Ipv4Addr::from(FIRST_ADDRESS + u32::try_from(number).ok()?))
    }

    /// Answers queries until the socket fails.
    pub(crate) async fn serve(&self, socket: &UdpSocket) {
        let mut question = [0; DNS_QUERY_BYTES_MAX];
        while let Ok((length, client)) = socket.recv_from(&mut question).await {
            if let Some(answer) = question.get(..length).and_then(|question| self.reply(question)) {
                // A client that gets no answer retries.
                let _ = socket.send_to(&answer, client).await;
            }
        }
    }

    /// Returns the reply to a DNS message, or `None` if the message is not a query (RFC 1035, section 4).
    fn reply(&self, message: &[u8]) -> Option<Vec<u8>> {
        let id = message.get(..2)?;
        let questions = message.get(4..6)?;
        let is_question = message.get(2)? & 0x80 == 0;
        if !is_question || questions != [0, 1] {
            return None;
        }

        let (mut labels, mut at) = (Vec::new(), HEADER_BYTES);
        loop {
            let length = usize::from(*message.get(at)?);
            at += 1;
            if length == 0 {
                break;
            }
            labels.push(std::str::from_utf8(message.get(at..at + length)?).ok()?);
            at += length;
        }

        let question = message.get(HEADER_BYTES..at + 4)?;
        let type_and_class = message.get(at..at + 4)?;
        let host: Option<Host> = labels.join(".").parse().ok();
        // A query for another record type gets an answer without a record: the name exists.
        let address = host
            .filter(|_| type_and_class == TYPE_A_CLASS_IN)
            .and_then(|host| self.address(host));

        let mut reply = id.to_vec();
        // Flags: a response, recursion available, no error. Counts: one question, zero or one answer.
        reply.extend([0x81, 0x80, 0, 1, 0, u8::from(address.is_some()), 0, 0, 0, 0]);
        reply.extend(question);
        if let Some(address) = address {
            // A pointer to the name in the question. The answer is valid for one minute.
            reply.extend([0xc0, HEADER_BYTES as u8]);
            reply.extend(TYPE_A_CLASS_IN);
            reply.extend([0, 0, 0, 60, 0, 4]);
            reply.extend(address.octets());
        }
        Some(reply)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn question(name: &str, kind: u8) -> Vec<u8> {
        let mut message = vec![7, 9, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
        for label in name.split('.') {
            message.push(label.len() as u8);
            message.extend(label.as_bytes());
        }
        message.extend([0, 0, kind, 0, 1]);
        message
    }

    #[test]
    fn each_name_has_an_address_that_leads_back_to_it() {
        let dns = FakeDns::default();
        let query = question("API.example.com", 1);
        let reply = dns.reply(&query).unwrap();
        assert_eq!(
            (&reply[..2], reply[7], &reply[12..query.len()]),
            (&[7, 9][..], 1, &query[12..])
        );
        assert_eq!(reply[reply.len() - 4..], [198, 18, 0, 1]);
        assert_eq!(dns.reply(&question("b.com", 1)).unwrap().last(), Some(&2));
        assert_eq!(dns.reply(&question("api.example.com", 1)).unwrap().last(), Some(&1));
        assert_eq!(dns.host([198, 18, 0, 1].into()).unwrap().as_str(), "api.example.com");
        assert_eq!(dns.host([203, 0, 113, 7].into()).unwrap().as_str(), "203.0.113.7");
        // IPv6: the name exists, but has no address.
        let reply = dns.reply(&question("api.example.com", 28)).unwrap();
        assert_eq!((reply[3] & 15, reply[7]), (0, 0));
    }

    #[test]
    fn a_message_that_is_no_question_gets_no_answer() {
        let query = question("api.example.com", 1);
        for length in 0..query.len() {
            assert_eq!(FakeDns::default().reply(&query[..length]), None);
        }
        let mut answer = query;
        answer[2] |= 0x80;
        assert_eq!(FakeDns::default().reply(&answer), None);
    }
}
