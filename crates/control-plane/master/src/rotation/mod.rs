//! The operations that involve every master: rotating the CA and the encryption key. Their steps are
//! the masters' own gRPC methods, which the leader calls with its certificate.

mod addon;
mod authority;
mod encryption;

use quorate_client::{Client, ClientError, ClientOptions};
use quorate_controllers::operations::{OperationOptions, Run, Step, StepError, StepResult};
use quorate_objects::own::operation::Type;
use quorate_pki::{Gate, Tls};
use quorate_store::SharedStore;

/// What this master adds to the runner of operations.
pub(crate) fn options(store: SharedStore, gate: Option<Gate>) -> OperationOptions {
    let masters = Masters { store, gate };
    let procedures = vec![
        (Type::RotateCA, authority::rotate(&masters)),
        (Type::FinishCARotation, authority::finish(&masters)),
        (Type::EnableEncryption, encryption::steps(&masters)),
        (Type::RotateEncryptionKey, encryption::steps(&masters)),
    ];
    let options = OperationOptions { procedures, after_step: None };
    #[cfg(feature = "fault-injection")]
    let options = crate::fault_injection::break_steps(options);
    options
}

#[derive(Clone)]
struct Masters {
    store: SharedStore,
    /// `None` with plain HTTP.
    gate: Option<Gate>,
}

impl Masters {
    /// A step that gets a new client for each attempt, because members and certificates change.
    fn step<F>(&self, name: &'static str, work: fn(Run, Client) -> F) -> Step
    where
        F: Future<Output = StepResult> + Send + 'static,
    {
        let masters = self.clone();
        Step::new(name, move |run| {
            let work = masters.client().map(|client| Box::pin(work(run, client)));
            async move { work?.await }
        })
    }

    fn client(&self) -> StepResult<Client> {
        let mut status = self.store.status();
        status.members.sort_by_key(|one| one.member.id != status.id);
        let urls = status.members.into_iter().map(|one| one.member.client_url);
        let tls = self.gate.as_ref().map(|gate| Tls::clone(&gate.tls().current()));
        let options = ClientOptions { tls, ..ClientOptions::default() };
        Client::new(urls.filter(|url| !url.is_empty()).collect(), options).map_err(retry)
    }
}

fn retry(error: ClientError) -> StepError {
    StepError::Retry(error.message)
}

fn retry_on(master: &str, error: ClientError) -> StepError {
    StepError::Retry(format!("master {master}: {}", error.brief()))
}
