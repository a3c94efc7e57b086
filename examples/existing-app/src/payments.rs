//! Saves a payment, in the transaction that the app's middleware opens for each request.

use std::sync::Arc;

use axum::Extension;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use pushonce::PubSub;
use serde::Deserialize;
use sqlx::{Sqlite, SqlitePool, Transaction};
use tokio::sync::Mutex;

use crate::error::AppError;

type Shared = Arc<Mutex<Option<Transaction<'static, Sqlite>>>>;

#[derive(Deserialize)]
pub struct Payment {
    id: String,
    cents: u32,
}

pub async fn open(url: &str) -> sqlx::Result<SqlitePool> {
    let pool = SqlitePool::connect(url).await?;
    sqlx::query("CREATE TABLE IF NOT EXISTS payments (id TEXT PRIMARY KEY, cents INTEGER)")
        .execute(&pool)
        .await?;
    Ok(pool)
}

/// Commits after a success, and otherwise rolls back.
pub async fn in_transaction(
    State(pool): State<SqlitePool>,
    mut request: Request,
    next: Next,
) -> Result<Response, AppError> {
    let shared = Shared::new(Mutex::new(Some(pool.begin().await?)));
    request.extensions_mut().insert(shared.clone());
    let response = next.run(request).await;
    if let Some(transaction) = shared.lock().await.take().filter(|_| response.status().is_success()) {
        transaction.commit().await?;
    }
    Ok(response)
}

pub async fn save(
    Extension(shared): Extension<Shared>,
    PubSub(payment): PubSub<Payment>,
) -> Result<(), AppError> {
    let mut shared = shared.lock().await;
    let transaction = shared.as_deref_mut().ok_or_else(|| anyhow::anyhow!("the transaction has ended"))?;
    // A crash after the commit repeats this.
    let insert =
        sqlx::query("INSERT OR IGNORE INTO payments VALUES (?, ?)").bind(payment.id).bind(payment.cents);
    insert.execute(transaction).await?;
    Ok(())
}
