//! Builds the sender that a route names, with its secrets.

use std::env::{self, VarError};
use std::sync::Arc;

use clap::ValueEnum;
use http::HeaderName;
use pushonce::sender::{
    Algorithm, CloudScheduler, CloudTasks, Encoding, EventBridge, EventGrid, EventarcAdvanced, GitHub,
    IdempotencyKey, SendGrid, Sender, Shopify, SignedWebhook, Slack, Sns, StandardWebhooks, Stripe, header,
};
use serde::{Deserialize, Serialize};

use super::{Route, SIGNED_WEBHOOK, options_in, set_if_some};
use crate::BoxError;
use crate::proxy::dotenv::read_dotenv;

/// The senders that authenticate with a secret.
const SIGNING: [&str; 9] = [
    "stripe",
    "github",
    "shopify",
    "slack",
    "sendgrid",
    "standard-webhooks",
    "signed-webhook",
    "eventbridge",
    "event-grid",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(super) enum AlgorithmName {
    HmacSha256,
    HmacSha512,
    HmacSha1,
    Equal,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(super) enum EncodingName {
    Hex,
    Base64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(super) enum TimeUnit {
    S,
    Ms,
}

impl Route {
    pub(in crate::proxy) fn of_sender(name: &str, secret_from: Option<&str>) -> Self {
        let secret_from = secret_from.into_iter().map(str::to_owned).collect();
        Self { sender: Some(name.to_owned()), secret_from, ..Self::default() }
    }

    /// Who calls this route; `None` is Pub/Sub.
    pub(in crate::proxy) fn sender(&self) -> Result<Option<Arc<dyn Sender>>, BoxError> {
        let text = self.sender.as_deref().map_or("pubsub", str::trim);
        let (name, of) = text.split_once(':').map_or((text, None), |(name, of)| (name, Some(of.trim())));
        let sender = self.build_sender(name, of)?;
        let (given, of_webhook) = (self.given_options()?, options_in(SIGNED_WEBHOOK));
        if given.iter().any(|option| of_webhook.contains(option)) && name != "signed-webhook" {
            return Err("--signature, --signed, --id and related options need --sender signed-webhook".into());
        }
        if self.defer_commands && name != "slack" {
            return Err("--defer-commands needs --sender slack".into());
        }
        if self.defer_replies && (name != "slack" || self.defer_commands) {
            return Err("--defer-replies needs --sender slack, and replaces --defer-commands".into());
        }
        if !self.secret_from.is_empty() && !SIGNING.contains(&name) {
            return Err(format!("{name} has no secret, so --secret-from would protect nothing").into());
        }
        Ok(sender.map(|sender| self.accept_test_message(sender)))
    }

    pub(in crate::proxy) fn sender_name(&self) -> &str {
        self.sender.as_deref().and_then(|text| text.trim().split(':').next()).unwrap_or("pubsub")
    }

    fn build_sender(&self, name: &str, of: Option<&str>) -> Result<Option<Arc<dyn Sender>>, BoxError> {
        // The names of headers live as long as the process.
        let of = of.map(|of| &*of.to_owned().leak());
        Ok(Some(match (name, of) {
            ("pubsub", None) => return Ok(None),
            ("cloud-tasks", None) => Arc::new(CloudTasks),
            ("cloud-scheduler", None) => Arc::new(CloudScheduler),
            ("eventarc-advanced", None) => Arc::new(EventarcAdvanced),
            ("stripe", None) => Arc::new(Stripe::secret(self.secrets()?)),
            ("github", None) => Arc::new(GitHub::secret(self.secrets()?)),
            ("shopify", None) => Arc::new(Shopify::secret(self.secrets()?)),
            ("slack", None) if self.defer_commands => {
                Arc::new(Slack::secret(self.secrets()?).defer_commands())
            }
            ("slack", None) if self.defer_replies => Arc::new(Slack::secret(self.secrets()?).defer_replies()),
            ("slack", None) => Arc::new(Slack::secret(self.secrets()?)),
            ("sendgrid", None) => Arc::new(SendGrid::public_key(self.secrets()?)),
            ("standard-webhooks", None) => Arc::new(StandardWebhooks::secret(self.secrets()?)),
            ("standard-webhooks", Some(id)) => {
                Arc::new(StandardWebhooks::secret(self.secrets()?).endpoint_id(id))
            }
            ("signed-webhook", None) => Arc::new(self.signed_webhook()?),
            ("sns", Some(topic)) => Arc::new(Sns::topic(topic)),
            ("eventbridge", Some(name)) => Arc::new(EventBridge::api_key(name, self.secret()?)),
            ("event-grid", Some(name)) => Arc::new(EventGrid::header(name, self.secret()?)),
            ("header", Some(name)) => Arc::new(header(name)),
            ("idempotency-key", None) => Arc::new(IdempotencyKey::of_anyone()),
            ("idempotency-key", Some(name)) if HeaderName::try_from(name).is_err() => {
                return Err(
                    "idempotency-key:HEADER needs the name of an HTTP header, such as x-account".into()
                );
            }
            ("idempotency-key", Some(name)) => Arc::new(IdempotencyKey::of(move |request| {
                // A client may have sent a second one.
                let mut callers = request.headers.get_all(name).iter();
                let caller = callers.next().filter(|_| callers.next().is_none())?;
                caller.to_str().ok().filter(|caller| !caller.trim().is_empty()).map(str::to_owned)
            })),
            _ => {
                // What follows the colon may be a misplaced secret.
                let text = if of.is_some() { format!("{name}:..") } else { name.to_owned() };
                return Err(
                    format!("no sender is called {text:?}: `pushonce proxy --help` lists them").into()
                );
            }
        }))
    }

    fn signed_webhook(&self) -> Result<SignedWebhook, BoxError> {
        let mut webhook = SignedWebhook::secret(self.secrets()?)
            .signature_prefix(self.signature_prefix.as_deref().unwrap_or_default())
            .algorithm(match self.algorithm {
                None | Some(AlgorithmName::HmacSha256) => Algorithm::HmacSha256,
                Some(AlgorithmName::HmacSha512) => Algorithm::HmacSha512,
                Some(AlgorithmName::HmacSha1) => Algorithm::HmacSha1,
                Some(AlgorithmName::Equal) => Algorithm::Equal,
            })
            .encoding(match self.encoding {
                None | Some(EncodingName::Hex) => Encoding::Hex,
                Some(EncodingName::Base64) => Encoding::Base64,
            });
        let template = self.signed.as_deref().unwrap_or_default().replace("{{", "");
        let signed = template.split('{').skip(1).filter_map(|rest| Some(rest.split_once('}')?.0));
        let mut places =
            self.signature.iter().chain(&self.time).chain(&self.id).map(String::as_str).chain(signed);
        if let Some(place) = places.find(|place| self.lacks_parameter(place)) {
            return Err(
                format!("the place {place:?} is invalid: the route's path has no such parameter").into()
            );
        }
        webhook = self.signature.iter().map(String::as_str).fold(webhook, SignedWebhook::signature);
        webhook = self.id.iter().map(String::as_str).fold(webhook, SignedWebhook::id);
        webhook = set_if_some(webhook, self.handshake.as_deref(), SignedWebhook::handshake);
        webhook = set_if_some(webhook, self.signed.as_deref(), SignedWebhook::signed);
        match (&self.time, self.time_unit) {
            (Some(place), Some(TimeUnit::Ms)) => Ok(webhook.time_millis(place)),
            (Some(place), _) => Ok(webhook.time(place)),
            (None, Some(_)) => Err("--time-unit needs --time".into()),
            (None, None) => Ok(webhook),
        }
    }

    fn secrets(&self) -> Result<Vec<String>, BoxError> {
        if self.secret_from.is_empty() {
            return Err("this sender needs --secret-from: the variable that has its secret".into());
        }
        self.secret_from.iter().map(|name| self.read_secret(name)).collect()
    }

    fn secret(&self) -> Result<String, BoxError> {
        match &self.secret_from[..] {
            [name] => self.read_secret(name),
            _ => Err("this sender needs --secret-from once: the variable that has its secret".into()),
        }
    }

    fn read_secret(&self, name: &str) -> Result<String, BoxError> {
        self.test_secret().map_or_else(|| read_secret(name), Ok)
    }
}

fn read_secret(name: &str) -> Result<String, BoxError> {
    let name = name.trim();
    // Frameworks load these files themselves, so the secret is often only there.
    let value = match env::var(name) {
        Err(VarError::NotPresent) => read_dotenv(name)?.map(|(_, value)| value).ok_or(VarError::NotPresent),
        value => value,
    };
    value.map_err(|error| match error {
        VarError::NotUnicode(_) => format!("--secret-from: the variable {name} is not UTF-8").into(),
        VarError::NotPresent if is_safe_to_print(name) => {
            format!("--secret-from: the variable {name} is not set, nor is it in .env").into()
        }
        VarError::NotPresent => {
            "--secret-from: no variable has this name. Expected a name such as STRIPE_SECRET, \
                                 without `$`, and not the secret itself"
                .into()
        }
    })
}

/// Whether this reads like the name of a variable. Anything else may be the secret itself.
fn is_safe_to_print(name: &str) -> bool {
    name.split('_').all(|word| {
        let letters = word.strip_suffix(|c: char| c.is_ascii_digit()).unwrap_or(word);
        letters.len() <= 12 && letters.bytes().all(|byte| byte.is_ascii_uppercase())
    })
}
