//! Pushed images that lack copies or a backup.

use quorate_objects::pushed_image::{LOCAL_BACKUP, NO_DESTINATION};
use quorate_proto::v1::{Image, ListImagesResponse};

use super::codes;
use crate::model::{Code, Finding, Subject};

pub(super) fn findings(listed: &ListImagesResponse) -> Vec<Finding> {
    let wanted = listed.wanted_copies as usize;
    let short = listed.images.iter().filter(|image| image.nodes.len() < wanted);
    short.map(|image| shortage(image, wanted)).chain(backup_findings(listed)).collect()
}

/// The findings about the images' backups, the worst first.
#[must_use]
pub fn backup_findings(listed: &ListImagesResponse) -> Vec<Finding> {
    let is_affected = |it: &&Image| (it.in_use && !it.backed_up) || !it.backup_problem.is_empty();
    let mut all: Vec<&Image> = listed.images.iter().filter(is_affected).collect();
    all.sort_by_key(|it| (it.backup_problem.is_empty(), !it.nodes.is_empty(), it.backed_up));
    all.into_iter().map(backup).collect()
}

fn backup(image: &Image) -> Finding {
    let problem = image.backup_problem.as_str();
    let state = match (image.backed_up, problem) {
        (true, _) => format!("has a problem with its backup: {problem}"),
        (false, "") => "is in use and has no backup yet".to_owned(),
        (false, _) => format!("is in use and has no backup: {problem}"),
    };
    let is_advice = matches!(problem, "" | NO_DESTINATION | LOCAL_BACKUP);
    let code = if is_advice { &codes::IMAGE_NOT_BACKED_UP } else { &codes::IMAGE_BACKUP_FAILING };
    let has_remedy = matches!(problem, NO_DESTINATION | LOCAL_BACKUP);
    finding(code, image, &state).with_remedy(if has_remedy { "" } else { code.remedy })
}

fn shortage(image: &Image, wanted: usize) -> Finding {
    let is_gone = image.nodes.is_empty();
    let code = if is_gone { &codes::IMAGE_UNAVAILABLE } else { &codes::IMAGE_SINGLE_COPY };
    let remedy = match (is_gone, image.unavailable_nodes.is_empty()) {
        (true, _) if image.backed_up => "the leader restores it from its backup",
        (true, true) => "push it again",
        (false, false) => "if its node stays down, it is copied to another after 5 minutes",
        _ => code.remedy,
    };
    finding(code, image, &format!("has {} of {wanted} copies", image.nodes.len()))
        .with_remedy(remedy)
        .on_machine(image.unavailable_nodes.first().map_or("", String::as_str))
}

fn finding(code: &Code, image: &Image, state: &str) -> Finding {
    let Image { namespace, name, .. } = image;
    let cause = format!("image {name} of namespace {namespace} {state}");
    code.finding(Subject::new("Image", namespace, name), cause)
}
