//! The inputs that a Dockerfile names. Where it is unclear, they include too much, which costs only
//! a build.

/// A path that an instruction reads.
#[derive(Debug)]
pub struct Input {
    /// The stage, image or named context that has it; empty for the build context.
    pub from: String,
    /// A pattern; empty for everything.
    pub path: String,
}

impl Input {
    /// Variables and quotes are not evaluated: the directory above them stands for the path.
    fn new(from: &str, path: &str) -> Self {
        let path = match path.split_once(['$', '"', '\'', '\\', '`']) {
            Some((known, _)) => known.rsplit_once('/').map_or("", |(directory, _)| directory),
            None => path,
        };
        Self { from: from.trim_matches(['"', '\'']).to_owned(), path: path.to_owned() }
    }
}

pub fn inputs(dockerfile: &str) -> Vec<Input> {
    let mut joined = String::new();
    let lines = dockerfile.trim_start_matches('\u{feff}').lines().map(str::trim_end);
    for line in lines.filter(|line| !line.is_empty() && !line.trim_start().starts_with('#')) {
        joined.extend(line.strip_suffix('\\').map_or([line, "\n"], |start| [start, ""]));
    }
    let mut found: Vec<Input> = joined.lines().flat_map(of_instruction).collect();
    // Instructions that run in another stage, or lines that continue in another way.
    let compact = dockerfile.to_ascii_lowercase().replace(' ', "");
    if compact.contains("onbuild") || compact.contains("#escape=`") {
        found.push(Input::new("", ""));
    }
    found
}

fn of_instruction(line: &str) -> Vec<Input> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let Some((keyword, rest)) = words.split_first() else { return Vec::new() };
    let (flags, operands) = rest.split_at(rest.iter().take_while(|w| w.starts_with("--")).count());
    match keyword.to_ascii_uppercase().as_str() {
        "FROM" => operands.iter().take(1).map(|image| Input::new(image, "")).collect(),
        "COPY" | "ADD" => {
            let from = flags.iter().find_map(|flag| flag.strip_prefix("--from="));
            let mut paths: Vec<String> = serde_json::from_str(&operands.join(" "))
                .unwrap_or_else(|_| operands.iter().map(|word| (*word).to_owned()).collect());
            paths.pop();
            paths.retain(|path| !path.starts_with("<<") && !path.contains("://"));
            paths.iter().map(|path| Input::new(from.unwrap_or_default(), path)).collect()
        }
        "RUN" => flags.iter().filter_map(|flag| of_mount(flag.strip_prefix("--mount=")?)).collect(),
        _ => Vec::new(),
    }
}

fn of_mount(options: &str) -> Option<Input> {
    let value = |key: &str| options.split(',').find_map(|option| option.strip_prefix(key));
    let is_bind = !matches!(value("type="), Some("cache" | "tmpfs" | "secret" | "ssh"));
    let path = value("source=").or(value("src=")).unwrap_or_default();
    is_bind.then(|| Input::new(value("from=").unwrap_or_default(), path))
}
