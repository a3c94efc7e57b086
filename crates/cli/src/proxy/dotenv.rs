//! Reads a variable from the `.env` files of the current folder.

/// The file that defines a variable, and its value. Fails if a line that can't be parsed may hide the variable.
pub(super) fn read_dotenv(name: &str) -> Result<Option<(&'static str, String)>, String> {
    for file in [".env.local", ".env"] {
        let Ok(text) = std::fs::read_to_string(file) else { continue };
        let lines: Vec<_> = dotenvy::from_read_iter(text.trim_start_matches('\u{feff}').as_bytes()).collect();
        if let Some((_, value)) = lines.iter().flatten().rfind(|(known, _)| known == name) {
            return Ok(Some((file, value.clone())));
        }
        for line in lines {
            // The error would quote the line, which may have a secret.
            if let Err(dotenvy::Error::LineParse(line, _)) = line
                && line.contains(name)
            {
                let number = text.split(line.trim()).next().unwrap_or_default().split('\n').count();
                return Err(format!("line {number} of {file} can't be parsed: check its quotes"));
            }
        }
    }
    Ok(None)
}
