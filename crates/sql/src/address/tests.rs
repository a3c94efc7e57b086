//! These URLs are only parsed.

use std::error::Error;

use super::*;

/// Returns the store for a URL as its `Debug` shows it.
fn connect(url: &str) -> Result<String, InvalidAddress> {
    Ok(match normalize(url).trim_start_matches("jdbc:").split(':').next() {
        Some("mysql" | "mariadb") => format!("{:?}", Sql::<sqlx::MySql>::from_url(url)?),
        Some("sqlite") => format!("{:?}", Sql::<sqlx::Sqlite>::from_url(url)?),
        _ => format!("{:?}", Sql::<sqlx::Postgres>::from_url(url)?),
    })
}

fn refusal(url: &str) -> String {
    let error = connect(url).expect_err(url);
    let shown = std::iter::successors(Some(&error as &dyn Error), |&error| error.source());
    shown.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

#[test]
fn an_address_is_checked_and_its_secrets_stay_out_of_errors() {
    for url in [
        "postgres://u:pw@host:5432/db",
        "postgresql://host/db?sslmode=require&options[search_path]=x&table=ledger.claims&pooler=transaction&connections=3",
        "mysql://u:pw@host/db?table=claims&ssl-mode=disabled&purge_every=3600",
        "mariadb://u@host/db?purge_every=0",
        "sqlite://orders.db",
        "sqlite:///var/lib/orders.db?table=claims",
    ] {
        assert!(connect(url).is_ok(), "{url}");
    }
    for (url, expected) in [
        ("postgres:host/db", "two slashes"),
        ("postgres://host/db?table=", "invalid table name"),
        ("postgres://host/db?table=A", "invalid table name `A`"),
        ("postgres://host/db?table=a&table=b", "`table` is given twice"),
        ("postgres://host/db?connections=0", "`connections` must be at least 1"),
        ("postgres://host/db?connections=many", "`connections` is not a number"),
        ("postgres://host/db?pooler=statement", "`pooler` must be `transaction` or `session`"),
        ("mysql://host/db?pooler=transaction", "needs PostgreSQL"),
        ("postgres://host/db?tabel=claims", "the parameter `tabel` is unknown"),
        ("mysql://host/db?purge=60", "the parameter `purge` is unknown"),
        ("sqlite://orders.db?tabel=claims", "the parameter `tabel` is unknown"),
        ("sqlite://", "SQLite needs a file"),
        ("sqlite://:memory:", "`memory:` is the store in memory"),
        ("sqlite://orders.db?mode=ro", "none of the driver's parameters"),
    ] {
        assert!(refusal(url).contains(expected), "{url}: {}", refusal(url));
    }
    for url in [
        "postgres://u:pa55w0rd@host:port/db",
        "postgres://u:pa55w0rd/x@host/db",
        "postgres://u:pa55w0rd@host/db?sslmode=pa55w0rd",
        "postgres://u@host/db?passwrd=pa55w0rd",
        "postgres://u@host/db?pa55w0rd",
        "postgres://u@host/db?connections=pa55w0rd",
        "postgres://u@host/db?pooler=pa55w0rd",
        "mysql://u:pa55w0rd@host:port/db",
        "mysql://u:pa55w0rd@host/db?ssl-mode=pa55w0rd",
        "sqlite://x?key=pa55w0rd",
    ] {
        assert!(!refusal(url).contains("pa55w0rd"), "{}", refusal(url));
    }
    let described = connect("postgres://u:pa55w0rd@host/db?table=claims").unwrap();
    assert!(described.contains("claims") && !described.contains("pa55w0rd"), "{described}");
}

fn options<DB: Dialect>(url: &str) -> crate::dialect::Options<DB> {
    DB::options(&parameters::split::<DB>(&normalize(url)).unwrap().0).unwrap()
}

#[test]
fn a_cloud_sql_url_names_its_socket() {
    let socket = std::path::PathBuf::from("/cloudsql/p:r:i");
    for (url, port) in [
        ("postgres://u:pw@/db?table=claims&host=/cloudsql/p:r:i", 5432),
        ("postgresql+psycopg2://u:pw@:5433/db?host=%2Fcloudsql%2Fp%3Ar%3Ai", 5433),
        ("postgresql+pg8000://u:pw@/db?unix_sock=/cloudsql/p:r:i/.s.PGSQL.5434", 5434),
        ("postgres://sa@p.iam@/db?unix_socket=/cloudsql/p:r:i", 5432),
    ] {
        let options = options::<sqlx::Postgres>(url);
        assert_eq!(
            (options.get_socket(), options.get_port(), options.get_database()),
            (Some(&socket), port, Some("db"))
        );
    }
    for url in [
        "mysql://u:pw@/db?socket=/cloudsql/p:r:i",
        "mysql://u:pw@localhost/db?socket=(/cloudsql/p:r:i)",
        "mysql+pymysql://u:pw@/db?unix_socket=/cloudsql/p:r:i",
    ] {
        assert_eq!(options::<sqlx::MySql>(url).get_socket(), Some(&socket), "{url}");
    }
}

#[test]
fn provider_urls_keep_their_tls_mode() {
    for (url, mode) in [
        ("postgres://postgres.ref:pw@host:6543/postgres?sslmode=require&supa=base-pooler.x", "Require"),
        ("postgres://host/db?pgbouncer=true&connection_limit=1&pool_timeout=0&connect_timeout=0", "Prefer"),
        ("postgresql+asyncpg://host/db?ssl=verify-full&channel_binding=prefer&", "VerifyFull"),
        ("postgres://host/db?sslmode=require&sslaccept=strict", "VerifyFull"),
        ("postgres://host/db?sslmode=verify-full&ssl=true", "VerifyFull"),
        ("postgres://host/db?sslrootcert=system", "VerifyFull"),
        ("postgres://host/db?ssl=true", "Require"),
        ("jdbc:postgresql://host/db?user=u&password=pw&ssl=true", "VerifyFull"),
        ("\u{feff} 'POSTGRES://host/db?sslmode=no-verify'\r\n", "Require"),
    ] {
        assert_eq!(format!("{:?}", options::<sqlx::Postgres>(url).get_ssl_mode()), mode, "{url}");
    }
    for (url, mode) in [
        ("mysql://host/db?reconnect=true", "Preferred"),
        ("mysql://host/db?sslaccept=strict", "VerifyIdentity"),
        (r#"mysql://host/db?ssl={"rejectUnauthorized":true}"#, "VerifyIdentity"),
        ("jdbc:mysql://host/db?sslMode=REQUIRED&serverTimezone=UTC", "Required"),
    ] {
        assert_eq!(format!("{:?}", options::<sqlx::MySql>(url).get_ssl_mode()), mode, "{url}");
    }
}

#[test]
fn values_reach_the_driver_unchanged() {
    for endpoint in ["endpoint%3Dep-1", "endpoint=ep-1"] {
        let url =
            format!("postgres://host:5432/a@b?user=sa@p.iam&options={endpoint}&options[search_path]=x#label");
        let options = options::<sqlx::Postgres>(&url);
        assert_eq!(options.get_options(), Some("endpoint=ep-1 -c search_path=x"));
        assert_eq!((options.get_username(), options.get_database()), ("sa@p.iam", Some("a@b")));
    }
}

#[test]
fn an_unsupported_security_parameter_has_a_remedy() {
    for (query, remedy) in [
        ("sslmode=require&channel_binding=require", "set `sslmode=verify-full`"),
        ("gssencmode=require", "set `sslmode=verify-full`"),
        ("sslmode=require&sslrootcert=system", "needs `sslmode=verify-full`"),
        ("sslaccept=strict&sslcert=ca.pem", "rename it to `sslrootcert`"),
        ("sslpassword=pa55w0rd", "unencrypted PEM"),
        ("sslmode=require&sslkey=-----BEGIN%20pa55w0rd", "a path"),
        ("sslmode=require&sslrootcert=Cargo.toml", "`Cargo.toml`: expected one in unencrypted PEM"),
        ("password=pa55w0rd#x&sslmode=require", "%23"),
        ("supa=x?sslmode=require", "with `&`"),
        ("sslmode[]=require", "unknown"),
    ] {
        for scheme in ["postgres", "mysql"] {
            let error = refusal(&format!("{scheme}://host/db?{query}"));
            assert!(error.contains(remedy) && !error.contains("pa55w0rd"), "{query}: {error}");
        }
    }
}
