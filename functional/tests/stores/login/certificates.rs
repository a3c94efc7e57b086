//! Certificates for a server at 127.0.0.1, made by `openssl`.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes";

/// A directory with the CAs `ca.pem` and `other.pem`. The first has signed `valid.pem`, `expired.pem` and `misnamed.pem`,
/// whose key is `server.key`.
pub(crate) struct Certificates(PathBuf);

impl Certificates {
    pub(crate) fn new() -> Self {
        let files = Self::empty();
        for ca in ["ca", "other"] {
            files.openssl(&format!("req -x509 {NEW_KEY} -subj /CN={ca} -keyout {ca}.key -out {ca}.pem"));
        }
        files.openssl(&format!("req {NEW_KEY} -subj /CN=server -keyout server.key -out request"));
        for (name, days, host) in [
            ("expired", 0, "IP:127.0.0.1"),
            ("valid", 2, "IP:127.0.0.1"),
            ("misnamed", 2, "DNS:other.invalid"),
        ] {
            fs::write(files.path("extensions"), format!("subjectAltName={host}")).unwrap();
            files.openssl(&format!(
                "x509 -req -in request -CA ca.pem -CAkey ca.key -set_serial 1 -extfile extensions -days {days} -out {name}.pem"
            ));
        }
        files
    }

    /// Only a self-signed certificate `pem`, and its `key`.
    pub(crate) fn self_signed() -> Self {
        let files = Self::empty();
        let extensions = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE";
        files.openssl(&format!(
            "req -x509 {NEW_KEY} -days 2 -subj /CN=test {extensions} -keyout key -out pem"
        ));
        files
    }

    fn empty() -> Self {
        let directory = std::env::temp_dir().join(functional::sql::fresh("certificates"));
        fs::create_dir(&directory).unwrap();
        Self(directory)
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.0.join(name).display().to_string()
    }

    /// Copies a file into a server's directory, for that directory's owner.
    pub(crate) fn install(&self, name: &str, directory: &str, target: &str) {
        let target = Path::new(directory).join(target);
        fs::copy(self.path(name), &target).unwrap();
        chown(target, Some(fs::metadata(directory).unwrap().uid()), None).unwrap();
    }

    fn openssl(&self, arguments: &str) {
        let output =
            Command::new("openssl").args(arguments.split(' ')).current_dir(&self.0).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
}

impl Drop for Certificates {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}
