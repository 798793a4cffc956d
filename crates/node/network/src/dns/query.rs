//! DNS query handling: parses a query, resolves it in the zone or upstream, and encodes the
//! response.

use std::net::Ipv4Addr;

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{A, CNAME, PTR, SOA, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};

use super::upstream::Upstream;
use super::zone::{Answer, REVERSE_DOMAIN, Zone};
use super::{DOMAIN, MAX_MESSAGE_BYTES, Transport};

/// TTL of positive and negative answers, in seconds.
const TTL: u32 = 5;
pub const MAX_CNAME_CHAIN: usize = 8;
/// Maximum number of address records that accompany SRV records.
const MAX_ADDITIONAL_RECORDS: usize = 100;
/// Largest UDP response with EDNS; it fits into one packet.
const MAX_UDP_BYTES: u16 = 1232;

/// A query and the part of its response that is known so far.
pub struct PendingQuery {
    bytes: Vec<u8>,
    response: Message,
    max_udp_bytes: u16,
    /// The name to resolve upstream, if any: the queried name or the end of its CNAME chain.
    foreign: Option<Name>,
}

impl PendingQuery {
    /// Resolves as much as the zone knows. Returns `None` for a message that is not a query.
    pub fn read(bytes: &[u8], client: Ipv4Addr, zone: &Zone) -> Option<Self> {
        let request = Message::from_vec(bytes).ok()?;
        if request.metadata.message_type != MessageType::Query {
            return None;
        }
        let query = request.queries.first()?;
        let mut response = Message::response(request.metadata.id, request.metadata.op_code);
        response.metadata.recursion_desired = request.metadata.recursion_desired;
        response.metadata.recursion_available = true;
        response.add_query(query.clone());
        if request.edns.is_some() {
            let mut edns = Edns::new();
            edns.set_max_payload(MAX_UDP_BYTES);
            response.set_edns(edns);
        }
        let foreign = if request.metadata.op_code == OpCode::Query {
            response.metadata.authoritative = true;
            resolve(query, client, zone, &mut response)
        } else {
            response.metadata.response_code = ResponseCode::NotImp;
            None
        };
        let max_udp_bytes = request.max_payload().min(MAX_UDP_BYTES);
        Some(Self { bytes: bytes.to_vec(), response, max_udp_bytes, foreign })
    }

    /// Whether the response needs the upstream servers.
    pub fn is_foreign(&self) -> bool {
        self.foreign.is_some()
    }

    /// Completes the response by querying the upstream servers.
    pub async fn forward(mut self, upstream: &Upstream, transport: Transport) -> Option<Vec<u8>> {
        let name = self.foreign.take()?;
        if self.response.answers.is_empty() {
            // The zone contributed nothing, so the query and response pass through unchanged.
            let response = upstream.forward(&self.bytes, transport).await;
            return response.or_else(|| self.fail(transport));
        }
        let mut message = Message::query();
        message.metadata.recursion_desired = true;
        message.add_query(Query::query(name, self.response.queries.first()?.query_type()));
        let bytes = message.to_vec().ok()?;
        let response = upstream.forward(&bytes, transport).await;
        let Some(response) = response.and_then(|bytes| Message::from_vec(&bytes).ok()) else {
            return self.fail(transport);
        };
        self.response.metadata.response_code = response.metadata.response_code;
        self.response.metadata.truncation = response.metadata.truncation;
        self.response.answers.extend(response.answers);
        self.response.authorities = response.authorities;
        self.encode(transport)
    }

    fn fail(mut self, transport: Transport) -> Option<Vec<u8>> {
        self.response.metadata.response_code = ResponseCode::ServFail;
        self.response.metadata.authoritative = false;
        self.encode(transport)
    }

    /// Encodes the response built so far. A truncated response keeps the answers that fit, for
    /// clients that do not retry over TCP.
    pub fn encode(self, transport: Transport) -> Option<Vec<u8>> {
        let mut response = self.response;
        let limit = match transport {
            Transport::Tcp => MAX_MESSAGE_BYTES,
            Transport::Udp => usize::from(self.max_udp_bytes),
        };
        loop {
            let bytes = response.to_vec().ok()?;
            if bytes.len() <= limit {
                return Some(bytes);
            }
            if !response.additionals.is_empty() || !response.authorities.is_empty() {
                response.additionals.clear();
                response.authorities.clear();
            } else if response.answers.is_empty() {
                return None;
            } else {
                let fitting = response.answers.len() * limit / bytes.len();
                response.answers.truncate(fitting);
                response.metadata.truncation = true;
            }
        }
    }
}

/// Adds the zone's records to the response. Returns the name that must be resolved upstream, if
/// any.
fn resolve(query: &Query, client: Ipv4Addr, zone: &Zone, response: &mut Message) -> Option<Name> {
    let (mut name, kind) = (query.name().clone(), query.query_type());
    // Stub resolvers do not follow aliases themselves.
    let follows = ![RecordType::CNAME, RecordType::ANY].contains(&kind);
    for _ in 0..MAX_CNAME_CHAIN {
        let text = name.to_ascii().to_ascii_lowercase();
        let text = text.trim_end_matches('.');
        let found = zone.look_up_for(client, text, kind);
        let mut next = None;
        match &found {
            Answer::OutOfZone => return Some(name),
            Answer::NxDomain => response.metadata.response_code = ResponseCode::NXDomain,
            Answer::Alias(alias) if follows => next = absolute(alias),
            _ => {}
        }
        let data = record_data(found, kind, &mut response.additionals);
        if data.is_empty() {
            // The SOA record gives caches the TTL of the negative answer.
            let apex = if text.ends_with(REVERSE_DOMAIN) { REVERSE_DOMAIN } else { DOMAIN };
            response.authorities.push(Record::from_rdata(absolute(apex)?, TTL, soa()?));
        }
        let records = data.into_iter().map(|data| Record::from_rdata(name.clone(), TTL, data));
        response.answers.extend(records);
        name = next?;
    }
    None
}

/// Returns the records of type `kind`. The addresses of SRV targets go to `additionals`.
fn record_data(found: Answer, kind: RecordType, additionals: &mut Vec<Record>) -> Vec<RData> {
    let wants = |wanted: RecordType| kind == wanted || kind == RecordType::ANY;
    match found {
        Answer::Addresses(all) if wants(RecordType::A) => {
            all.into_iter().map(|ip| RData::A(A(ip))).collect()
        }
        Answer::Pointers(all) if wants(RecordType::PTR) => {
            all.iter().filter_map(|name| absolute(name)).map(|name| RData::PTR(PTR(name))).collect()
        }
        Answer::Ports(all) if wants(RecordType::SRV) => {
            let mut data = Vec::new();
            for srv in all {
                let Some(target) = absolute(&srv.target) else { continue };
                for ip in srv.addresses {
                    let record = Record::from_rdata(target.clone(), TTL, RData::A(A(ip)));
                    if additionals.len() < MAX_ADDITIONAL_RECORDS && !additionals.contains(&record)
                    {
                        additionals.push(record);
                    }
                }
                data.push(RData::SRV(SRV::new(0, 100, srv.port, target)));
            }
            data
        }
        Answer::Text(text) if wants(RecordType::TXT) => {
            TXT::try_from(text.to_owned()).map(RData::TXT).into_iter().collect()
        }
        Answer::Apex if wants(RecordType::SOA) => soa().into_iter().collect(),
        Answer::Alias(alias) => {
            absolute(&alias).map(|alias| RData::CNAME(CNAME(alias))).into_iter().collect()
        }
        _ => Vec::new(),
    }
}

/// There are no secondary servers, so only the last field, the negative TTL, has an effect.
fn soa() -> Option<RData> {
    let server = absolute(&format!("ns.dns.{DOMAIN}"))?;
    let contact = absolute(&format!("hostmaster.{DOMAIN}"))?;
    Some(RData::SOA(SOA::new(server, contact, 1, 7200, 1800, 86_400, TTL)))
}

fn absolute(name: &str) -> Option<Name> {
    Name::from_ascii(format!("{}.", name.trim_end_matches('.'))).ok()
}
