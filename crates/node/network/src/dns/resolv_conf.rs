//! Parser and printer for `resolv.conf`. No I/O.

use quorate_runtime::Dns;

/// Location of the file, on the node and in a container.
pub const PATH: &str = "/etc/resolv.conf";

/// Parses the file. The last `search` line wins, as does the last value of each option.
#[must_use]
pub fn parse(text: &str) -> Dns {
    let mut dns = Dns::default();
    for line in text.lines() {
        let mut words = line.split(['#', ';']).next().unwrap_or_default().split_whitespace();
        match words.next() {
            Some("nameserver") => dns.servers.extend(words.next().map(str::to_owned)),
            Some("search") => {
                let domains = words.map(|domain| domain.trim_end_matches('.'));
                dns.searches = domains.filter(|d| !d.is_empty()).map(str::to_owned).collect();
            }
            Some("options") => words.for_each(|option| set_option(&mut dns, option.to_owned())),
            _ => {}
        }
    }
    dns
}

/// Adds an option (`name` or `name:value`), replacing any option of the same name.
pub fn set_option(dns: &mut Dns, option: String) {
    dns.options.retain(|known| known.split(':').next() != option.split(':').next());
    dns.options.push(option);
}

#[must_use]
pub fn render(dns: &Dns) -> String {
    let line = |keyword: &str, words: &[String]| {
        if words.is_empty() { String::new() } else { format!("{keyword} {}\n", words.join(" ")) }
    };
    let mut lines = vec![line("search", &dns.searches)];
    lines.extend(dns.servers.iter().map(|server| format!("nameserver {server}\n")));
    lines.push(line("options", &dns.options));
    lines.concat()
}
