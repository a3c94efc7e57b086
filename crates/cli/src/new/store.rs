//! What a new service needs for its store: a cargo feature, and inputs of the Terraform module.

use super::Values;
use crate::BoxError;

/// A Terraform variable of the service, and the module's input that it fills.
struct Input {
    variable: &'static str,
    description: &'static str,
    /// For the README's `terraform apply`.
    example: &'static str,
    assignment: &'static str,
}

const SECRET: Input = Input {
    variable: "store_secret",
    description: "The Secret Manager secret that has the store's connection URL.",
    example: "projects/$PROJECT/secrets/store-url",
    assignment: "store_secret = var.store_secret",
};
const CLOUD_SQL: Input = Input {
    variable: "cloud_sql_instance",
    description: "The connection name of the Cloud SQL instance, or an empty string for another database.",
    example: "$PROJECT:$REGION:my-instance",
    assignment: "cloud_sql_instances = compact([var.cloud_sql_instance])",
};
const NETWORK: Input = Input {
    variable: "network",
    description: "The name of the VPC network and subnetwork through which Redis is reached.",
    example: "default",
    assignment: "network = { network = var.network, subnetwork = var.network }",
};
const BUCKET: Input = Input {
    variable: "bucket",
    description: "The Cloud Storage bucket for the keys.",
    example: "$PROJECT-keys",
    assignment: "store              = \"gs://${var.bucket}\"\n  grant_store_access = true",
};
const FIRESTORE: Input = Input {
    variable: "database",
    description: "The id of a Firestore database in Native mode that you have created for the keys.",
    example: "keys",
    assignment: "store              = \"firestore://${var.project}/${var.database}\"\n  grant_store_access = true",
};

/// The template's values for this kind of store.
pub(super) fn values(kind: &str) -> Result<Values, BoxError> {
    let (feature, inputs): (_, &[Input]) = match &*kind.trim().to_ascii_lowercase() {
        "datastore" => ("datastore", &[]),
        "firestore" => ("firestore", &[FIRESTORE]),
        "postgres" | "postgresql" => ("postgres", &[SECRET, CLOUD_SQL]),
        "mysql" | "mariadb" => ("mysql", &[SECRET, CLOUD_SQL]),
        "redis" => ("redis", &[SECRET, NETWORK]),
        "gs" | "gcs" => ("bucket-gcs", &[BUCKET]),
        // The value isn't repeated, because it may be a URL with a password.
        _ => {
            return Err("--store: expected the kind of store on Cloud Run, without a URL: datastore, firestore, postgres, \
                mysql, redis or gs. On your machine every service uses SQLite".into());
        }
    };
    let each = |line: fn(&Input) -> String| inputs.iter().map(line).collect();
    let declare = |Input { variable, description, .. }: &Input| {
        format!(
            "variable \"{variable}\" {{\n  description = \"{description}\"\n  type        = string\n}}\n\n"
        )
    };
    Ok(vec![
        ("feature", feature.to_owned()),
        ("store_variables", each(declare)),
        ("store_inputs", each(|input| format!("  {}\n\n", input.assignment))),
        ("store_arguments", each(|input| format!("  -var {}=\"{}\" \\\n", input.variable, input.example))),
    ])
}
