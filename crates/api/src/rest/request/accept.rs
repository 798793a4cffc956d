//! Content negotiation: selects the response format from the `Accept` header.

use axum::http::header::ACCEPT;
use axum::http::{HeaderMap, StatusCode};
use quorate_serve::kubernetes_status::{Result, StatusError};

/// How objects are represented in a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ResponseFormat {
    /// Full objects.
    #[default]
    Object,
    /// Rows of a `Table`.
    Table,
    /// Metadata only (`PartialObjectMetadata`).
    Partial,
}

/// The negotiated response format and encoding.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Accept {
    pub form: ResponseFormat,
    pub yaml: bool,
    /// Whether a table or metadata is wanted as `v1beta1`, which has the same fields as `v1`.
    pub beta: bool,
}

/// One entry of an `Accept` header.
pub(crate) struct MediaType<'a> {
    pub essence: &'a str,
    params: Vec<(&'a str, &'a str)>,
}

impl<'a> MediaType<'a> {
    pub fn parse(text: &'a str) -> Self {
        let mut parts = text.split(';').map(str::trim);
        let essence = parts.next().unwrap_or_default();
        let params = parts.filter_map(|part| part.split_once('='));
        Self {
            essence,
            params: params.map(|(k, v)| (k.trim(), v.trim().trim_matches('"'))).collect(),
        }
    }

    pub fn param(&self, name: &str) -> &'a str {
        self.params.iter().find(|(key, _)| *key == name).map_or("", |(_, value)| value)
    }

    fn quality(&self) -> f32 {
        self.param("q").parse().unwrap_or(1.0)
    }

    fn wildcards(&self) -> usize {
        self.essence.matches('*').count()
    }

    /// All entries of the header, preferred first: by `q`, then specific before wildcard, then as written.
    pub fn accepted(headers: &'a HeaderMap) -> Vec<Self> {
        let lines = headers.get_all(ACCEPT).iter().filter_map(|line| line.to_str().ok());
        let mut entries: Vec<Self> =
            lines.flat_map(|line| line.split(',')).map(Self::parse).collect();
        entries.sort_by(|a, b| {
            b.quality().total_cmp(&a.quality()).then(a.wildcards().cmp(&b.wildcards()))
        });
        entries
    }
}

impl Accept {
    /// Selects the preferred supported entry of the `Accept` header.
    ///
    /// # Errors
    /// 406 if no entry is supported.
    pub fn of(headers: &HeaderMap) -> Result<Self> {
        Self::best(headers, |_| true)
    }

    /// Like [`Self::of`], for a response that has no table or metadata form.
    pub fn of_whole_object(headers: &HeaderMap) -> Result<Self> {
        Self::best(headers, |accept| accept.form == ResponseFormat::Object)
    }

    /// Like [`Self::of`], among the offered formats.
    pub fn best(headers: &HeaderMap, is_offered: fn(&Self) -> bool) -> Result<Self> {
        let accepted = MediaType::accepted(headers);
        if accepted.is_empty() {
            return Ok(Self::default());
        }
        accepted.iter().filter_map(choose).find(is_offered).ok_or_else(|| {
            StatusError::new(
                StatusCode::NOT_ACCEPTABLE,
                "NotAcceptable",
                "only the following media types are accepted: application/json, application/yaml",
            )
        })
    }

    /// The `apiVersion` of a table or of metadata.
    pub fn meta_version(self) -> &'static str {
        if self.beta { "meta.k8s.io/v1beta1" } else { "meta.k8s.io/v1" }
    }

    pub fn content_type(self) -> &'static str {
        if self.yaml { "application/yaml" } else { "application/json" }
    }
}

/// Whether the client accepts HTML, as a browser does.
pub(in crate::rest) fn is_browser(headers: &HeaderMap) -> bool {
    MediaType::accepted(headers).iter().any(|entry| entry.essence == "text/html")
}

fn choose(entry: &MediaType<'_>) -> Option<Accept> {
    let yaml = match entry.essence {
        "" | "*/*" | "application/*" | "application/json" => false,
        "application/yaml" => true,
        _ => return None,
    };
    let form = match (entry.param("as"), entry.param("g"), entry.param("v")) {
        ("", _, _) => ResponseFormat::Object,
        ("Table", "meta.k8s.io", "v1" | "v1beta1") => ResponseFormat::Table,
        (
            "PartialObjectMetadata" | "PartialObjectMetadataList",
            "meta.k8s.io",
            "v1" | "v1beta1",
        ) => ResponseFormat::Partial,
        _ => return None,
    };
    Some(Accept { form, yaml, beta: entry.param("v") == "v1beta1" })
}

#[cfg(test)]
#[path = "accept_test.rs"]
mod tests;
