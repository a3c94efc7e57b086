//! Signs a request as its declaration describes.

use std::time::Duration;

use aws_lc_rs::hmac::Key;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

use super::place::Place;
use super::{Encoding, IdPart, SignedWebhook};
use crate::delivery::Field;
use crate::sender::secrets::signature;
use crate::sender::{Request, Signing};

impl SignedWebhook {
    pub(super) fn add_signature(&self, request: &mut Signing<'_>) -> Result<(), &'static str> {
        let secret = self.secrets.signing_key(request.secret)?;
        let place = self.signatures.first().ok_or("a signed webhook needs `signature`")?;
        for part in &self.id {
            if let IdPart::Value(place) = part
                && !place.is_in_body()
                && place.value(&view(request)).is_none()
            {
                let id = request.id;
                place.write(request, id)?;
            }
        }
        let Some(algorithm) = self.algorithm.hmac() else {
            return place.write(request, &format!("{}{secret}", self.prefix));
        };
        if let Some(time) = self.time.as_ref().filter(|time| !time.place.is_in_body()) {
            let now = request.since_epoch();
            let is_seconds = (time.unit)(1) == Duration::from_secs(1);
            let now = if is_seconds { now.as_secs().into() } else { now.as_millis() };
            time.place.write(request, &now.to_string())?;
        }
        let (view, template) = (view(request), self.signed.clone().unwrap_or_default());
        let time = self.time.as_ref().and_then(|time| time.place.value(&view));
        let pieces =
            template.render(&view, time.as_deref()).ok_or("the request lacks a value that `signed` names")?;
        let tag = signature(
            &Key::new(algorithm, secret.as_bytes()),
            &pieces.iter().map(|piece| &**piece).collect::<Vec<_>>(),
        );
        let encoded = match self.encoding {
            Encoding::Base64 => BASE64_STANDARD.encode(tag),
            Encoding::Hex => self.encoding.encode(tag.as_ref()),
        };
        place.write(request, &format!("{}{encoded}", self.prefix))
    }
}

fn view<'a>(request: &'a Signing<'_>) -> Request<'a> {
    Request::new(request.head, request.body, request.now)
}

impl Place {
    fn write(&self, request: &mut Signing<'_>, value: &str) -> Result<(), &'static str> {
        match self {
            Self::Field(Field::Header(name)) => request.set_header(name, value),
            Self::Field(Field::Query(name)) => request.add_query(name, value),
            Self::Field(Field::Path(name)) => request.set_path_parameter(name, value),
            Self::HeaderPart(Field::Header(name), part) => {
                let others = request.header(name).unwrap_or_default().split(';');
                let others =
                    others.filter(|other| other.split_once('=').is_some_and(|(name, _)| name != part));
                let own = format!("{part}={value}");
                let header = others.chain([&*own]).collect::<Vec<_>>().join(";");
                request.set_header(name, &header)
            }
            _ => Err(
                "only a header or the query can be signed for you: put the value into the body or the path yourself",
            ),
        }
    }
}
