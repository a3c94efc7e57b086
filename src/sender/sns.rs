//! Amazon SNS.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use aws_lc_rs::signature::{
    RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY, RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey,
};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::{Response, StatusCode, Uri};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde::Deserialize;

use super::{Content, NotAccepted, Request, RetryPolicy, Sender, retried};
use crate::delivery::Delivery;
use crate::http_client::{HttpsClient, get, https_client};
use crate::setting::clean;
use pushonce_core::chain::chain;
use pushonce_core::outcome::Outcome;

/// The largest response of AWS, in bytes.
const BODY_LIMIT: usize = 64 * 1024;
/// How many certificates are kept. AWS has one for each region, and changes it now and then.
const MAX_CERTIFICATES: usize = 16;

/// Amazon SNS with an HTTPS subscription. The key is the `MessageId`, and the handler gets the `Message` as its body.
/// It confirms the subscription.
///
/// Leave raw message delivery off, because a raw message has no signature.
#[derive(Clone)]
pub struct Sns(Arc<Shared>);

struct Shared {
    topic: String,
    client: Result<HttpsClient, rustls::Error>,
    /// Stands for all hosts of AWS, in tests.
    aws: Option<String>,
    /// The public keys, by the URL of their certificate.
    keys: Mutex<BTreeMap<String, Arc<[u8]>>>,
}

impl Sns {
    /// Accepts the messages of this topic (`arn:aws:sns:..`). AWS signs the messages of all its customers with the same
    /// key, so the topic tells yours apart.
    pub fn topic(arn: impl Into<String>) -> Self {
        Self::new(clean(&arn.into()).to_owned(), None)
    }

    /// Sends the requests for AWS to this fake of it. Only for tests.
    #[doc(hidden)]
    pub fn aws_at(self, url: impl Into<String>) -> Self {
        Self::new(self.0.topic.clone(), Some(url.into()))
    }

    fn new(topic: String, aws: Option<String>) -> Self {
        Self(Arc::new(Shared { topic, client: https_client(), aws, keys: Mutex::default() }))
    }
}

/// The body of a request. `Subject`, `SubscribeURL` and `Token` are in some only.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Notice {
    r#type: String,
    message_id: String,
    topic_arn: String,
    message: String,
    subject: Option<String>,
    timestamp: String,
    token: Option<String>,
    #[serde(rename = "SubscribeURL")]
    subscribe_url: Option<String>,
    signature_version: String,
    signature: String,
    #[serde(rename = "SigningCertURL")]
    signing_cert_url: String,
}

impl Notice {
    /// The text that is signed: names and values, sorted by name.
    fn signed(&self) -> String {
        let is_notification = self.r#type == "Notification";
        let members = [
            ("Message", Some(&self.message)),
            ("MessageId", Some(&self.message_id)),
            ("Subject", self.subject.as_ref().filter(|_| is_notification)),
            ("SubscribeURL", self.subscribe_url.as_ref().filter(|_| !is_notification)),
            ("Timestamp", Some(&self.timestamp)),
            ("Token", self.token.as_ref().filter(|_| !is_notification)),
            ("TopicArn", Some(&self.topic_arn)),
            ("Type", Some(&self.r#type)),
        ];
        let mut text = String::new();
        for (name, value) in members {
            if let Some(value) = value {
                let _ = writeln!(text, "{name}\n{value}");
            }
        }
        text
    }

    fn check(&self, key: &[u8]) -> Result<(), NotAccepted> {
        let algorithm = match &*self.signature_version {
            "1" => &RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY,
            "2" => &RSA_PKCS1_2048_8192_SHA256,
            _ => return Err(NotAccepted::Unproven("the version of the signature is neither 1 nor 2".into())),
        };
        let signature = BASE64_STANDARD.decode(&self.signature).unwrap_or_default();
        let checked = UnparsedPublicKey::new(algorithm, key).verify(self.signed().as_bytes(), &signature);
        checked.map_err(|_| NotAccepted::Unproven("the signature of SNS is wrong".into()))
    }

    fn event(self) -> Delivery {
        let event = Delivery::new(Some(self.message_id), self.message.into());
        match self.subject {
            Some(subject) => event.with_attribute("subject", subject),
            None => event,
        }
    }
}

impl Sender for Sns {
    fn read(&self, request: &Request<'_>) -> Result<Content, NotAccepted> {
        if request.header("x-amz-sns-rawdelivery").is_some() {
            let why = "a raw message has no signature: switch raw message delivery off";
            return Err(NotAccepted::Unproven(why.into()));
        }
        let notice: Notice = serde_json::from_slice(request.body)
            .map_err(|_| NotAccepted::Malformed("the body is not a message of SNS".into()))?;
        // In these members a line feed could make the signed text of one message that of another.
        let members = [&notice.message_id, &notice.timestamp, &notice.r#type];
        if members.iter().any(|member| member.contains('\n')) {
            return Err(NotAccepted::Malformed("a member has a line feed".into()));
        }
        if notice.topic_arn != self.0.topic {
            return Err(NotAccepted::Unproven("the message is from another topic".into()));
        }
        let key = self.0.keys().get(&notice.signing_cert_url).cloned();
        if let (Some(key), "Notification") = (key, &*notice.r#type) {
            notice.check(&key)?;
            return Ok(notice.event().into());
        }
        let shared = self.0.clone();
        Ok(Content::Pending(Box::pin(async move { shared.verify_and_read(notice).await })))
    }

    /// SNS treats a 4xx as a success, and would not send the message again.
    fn status(&self, _: Outcome, status: StatusCode) -> StatusCode {
        retried(status, |code| !matches!(code, 200..=299 | 500..=599))
    }

    fn retry_policy(&self) -> RetryPolicy {
        RetryPolicy::seconds(15, 60)
    }

    fn check(&self) -> Result<(), &'static str> {
        match &self.0.client {
            Err(_) => Err("`Sns` can't use TLS"),
            Ok(_) if self.0.host().is_none() => Err("`Sns` needs the ARN of its topic: `arn:aws:sns:..`"),
            Ok(_) => Ok(()),
        }
    }
}

impl Shared {
    /// Fetches the key if it is not known. Confirms the subscription if that is asked for.
    async fn verify_and_read(&self, notice: Notice) -> Result<Content, NotAccepted> {
        let known = self.keys().get(&notice.signing_cert_url).cloned();
        let key = match known {
            Some(key) => key,
            None => self.key(&notice.signing_cert_url).await?,
        };
        notice.check(&key)?;
        match &*notice.r#type {
            "Notification" => Ok(notice.event().into()),
            "SubscriptionConfirmation" => {
                let url = notice.subscribe_url.as_deref().unwrap_or_default();
                self.get(url, |uri| uri.path() == "/").await?;
                tracing::info!(topic = self.topic, "the subscription of SNS is confirmed");
                Ok(Content::Answer(Response::default()))
            }
            _ => Ok(Content::Answer(Response::default())),
        }
    }

    async fn key(&self, url: &str) -> Result<Arc<[u8]>, NotAccepted> {
        let pem = self.get(url, is_certificate).await?;
        let key = CertificateDer::from_pem_slice(&pem).ok().and_then(|certificate| {
            let certificate = webpki::EndEntityCert::try_from(&certificate).ok()?;
            Some(Arc::from(&*certificate.subject_public_key_info()))
        });
        let key: Arc<[u8]> = key.ok_or(NotAccepted::Unavailable("AWS sent no certificate".into()))?;
        let mut keys = self.keys();
        if keys.len() >= MAX_CERTIFICATES {
            keys.clear();
        }
        keys.insert(url.to_owned(), key.clone());
        Ok(key)
    }

    /// The host of SNS in the region of the topic: `sns.eu-west-1.amazonaws.com`. Other hosts of Amazon may belong to
    /// its customers.
    fn host(&self) -> Option<String> {
        let mut parts = self.topic.split(':');
        let (Some("arn"), Some(partition), Some("sns"), Some(region)) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return None;
        };
        let china = if partition == "aws-cn" { ".cn" } else { "" };
        (!region.is_empty()).then(|| format!("sns.{region}.amazonaws.com{china}"))
    }

    /// Gets a URL that a message names, if its path is of this form.
    async fn get(&self, url: &str, is_path: impl Fn(&Uri) -> bool) -> Result<Bytes, NotAccepted> {
        let is_host =
            |uri: &Uri| uri.authority().map(|authority| authority.as_str()) == self.host().as_deref();
        let is_safe = |uri: &Uri| uri.scheme_str() == Some("https") && is_host(uri) && is_path(uri);
        let uri: Option<Uri> = url.parse().ok().filter(is_safe);
        let uri = uri.ok_or(NotAccepted::Unproven("the message names a URL that is not of SNS".into()))?;
        let uri = match (&self.aws, uri.path_and_query()) {
            (Some(fake), Some(path)) => format!("{fake}{path}").parse().unwrap_or_default(),
            _ => uri,
        };
        let unavailable = |why| NotAccepted::Unavailable(format!("AWS {why}").into());
        let client = self.client.as_ref().map_err(|error| unavailable(format!("needs TLS: {error}")))?;
        let (_, body) = get(client, uri, BODY_LIMIT).await.map_err(|error| unavailable(chain(&error)))?;
        Ok(body)
    }

    fn keys(&self) -> MutexGuard<'_, BTreeMap<String, Arc<[u8]>>> {
        self.keys.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Sns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sns").field("topic", &self.0.topic).finish_non_exhaustive()
    }
}

/// Whether a URL has the form of a certificate's: `/SimpleNotificationService-7ff5318490ec183fbaddaa2a969abfda.pem`.
fn is_certificate(uri: &Uri) -> bool {
    let name =
        uri.path().strip_prefix("/SimpleNotificationService-").and_then(|name| name.strip_suffix(".pem"));
    uri.query().is_none() && name.is_some_and(|name| name.bytes().all(|byte| byte.is_ascii_alphanumeric()))
}
