//! The `build` section.

use super::fields::{Fields, bytes};
use super::{mounts, networking, unsupported};
use crate::load::Result;
use crate::load::syntax::is_url;
use crate::load::tree::Tree;
use crate::model::Build;

pub fn parse(fields: &Fields<'_>) -> Build {
    let here = || fields.tree.scope.directory.to_string_lossy().into_owned();
    let args = fields.variables("args").into_iter();
    let ssh = fields.map("ssh", |id, tree| {
        Ok(if tree.is_null() { id.to_owned() } else { format!("{id}={}", tree.path()?.display()) })
    });
    let build = Build {
        context: fields.get("context", context).unwrap_or_else(here),
        dockerfile: fields.string("dockerfile"),
        dockerfile_inline: fields.string("dockerfile_inline"),
        args: args.filter_map(|(name, value)| Some((name, value?))).collect(),
        target: fields.string("target"),
        labels: fields.dictionary("labels"),
        tags: fields.strings("tags"),
        cache_from: fields.strings("cache_from"),
        network: fields.string("network"),
        extra_hosts: networking::extra_hosts(fields),
        shm_size: fields.get("shm_size", bytes).filter(|size| *size > 0),
        no_cache: fields.flag("no_cache"),
        pull: fields.flag("pull"),
        platforms: fields.strings("platforms"),
        additional_contexts: fields.map("additional_contexts", |_, tree| {
            if tree.text()?.starts_with("service:") {
                fields.report_if_used(tree.error(
                    "not supported: another service's build cannot be a context",
                    "give that service an `image`, and use `docker-image://IMAGE`",
                ));
            }
            context(tree)
        }),
        ssh: ssh.into_values().collect(),
        secrets: mounts::files(fields, "secrets", ""),
    };
    fields.unsupported(unsupported::BUILD);
    if build.dockerfile.is_some() && build.dockerfile_inline.is_some() {
        let message = "both `dockerfile` and `dockerfile_inline` are set";
        fields.reader.error(&fields.tree.at, message, "remove one of them");
    }
    build
}

fn context(tree: &Tree) -> Result<String> {
    match tree.text()? {
        url if is_url(url) => Ok(url.to_owned()),
        path => {
            let path = tree.resolve(if path.is_empty() { "." } else { path })?;
            Ok(path.to_string_lossy().into_owned())
        }
    }
}
