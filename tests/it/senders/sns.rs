//! Amazon SNS, with a fake of AWS for its certificate and its confirmations.

use axum::Json;
use axum::routing::post;
use pushonce::sender::Sns;
use serde_json::Value;

use super::fixture::{Aws, SNS, changed, counted, layer_of, sent};
use crate::fixture::{Runs, app, send};

#[tokio::test]
async fn the_handler_gets_the_message() {
    let aws = Aws::start().await;
    let handler = async |Json(order): Json<Value>| assert_eq!(order["order"], "ORD-1001");
    let app = app(post(handler), layer_of("sns", Sns::topic(SNS).aws_at(&*aws.url)));
    assert_eq!(sent(&app, "sns-1").await.result(), (200, "ran"));
    assert_eq!(sent(&app, "sns-2-retry").await.result(), (204, "duplicate"));
    assert_eq!(aws.asked.lock().unwrap().len(), 1, "the certificate is fetched once");
}

#[tokio::test]
async fn another_topic_and_another_host_are_refused() {
    let aws = Aws::start().await;
    let app = |topic: &str| counted(&Runs::default(), layer_of("sns", Sns::topic(topic).aws_at(&*aws.url)));
    // Everybody can make a topic, and AWS signs its messages with the same key.
    assert_eq!(
        sent(&app("arn:aws:sns:eu-west-1:123456789012:other"), "sns-1").await.result(),
        (500, "unauthorized")
    );
    for host in [
        "sns.evil.example",
        // This could be the bucket of another customer.
        "sns.s3.amazonaws.com",
        "sns.us-east-1.amazonaws.com",
        "evil.amazonaws.com",
        "sns.a.b.amazonaws.com",
        "sns.x.amazonaws.com@evil.example",
    ] {
        let forged = changed("sns-1", |push| {
            let body = String::from_utf8_lossy(&push.body).replace("sns.eu-west-1.amazonaws.com", host);
            push.body = body.into();
        });
        assert_eq!(send(&app(SNS), forged).await.result(), (500, "unauthorized"), "{host}");
    }
    assert!(aws.asked.lock().unwrap().is_empty());
}

#[tokio::test]
async fn a_member_cannot_move_into_the_id() {
    let aws = Aws::start().await;
    let runs = Runs::default();
    let app = counted(&runs, layer_of("sns", Sns::topic(SNS).aws_at(&*aws.url)));
    // The signed text stays the same, and the id is another.
    let moved = changed("sns-1", |push| {
        let mut notice: Value = serde_json::from_slice(&push.body).unwrap();
        let id = format!(
            "{}\nSubject\n{}",
            notice["MessageId"].as_str().unwrap(),
            notice["Subject"].as_str().unwrap()
        );
        notice["MessageId"] = id.into();
        notice.as_object_mut().unwrap().remove("Subject");
        push.body = notice.to_string().into();
    });
    assert_eq!((send(&app, moved).await.result(), runs.count()), ((500, "refused"), 0));
}
