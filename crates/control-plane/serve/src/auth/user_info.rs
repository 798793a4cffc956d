//! Conversion of an authenticated user to the `UserInfo` that admission plugins see.

use std::sync::Arc;

use k8s_openapi::api::authentication::v1::UserInfo;

use super::User;

impl User {
    pub fn admission_info(&self) -> Arc<UserInfo> {
        Arc::new(UserInfo {
            username: Some(self.name.clone()),
            uid: (!self.uid.is_empty()).then(|| self.uid.clone()),
            groups: Some(self.groups.clone()),
            extra: (!self.extra.is_empty()).then(|| self.extra.clone()),
        })
    }
}
