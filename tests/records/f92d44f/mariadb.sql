CREATE TABLE IF NOT EXISTS `recorded` (
    name       VARBINARY(255) NOT NULL PRIMARY KEY,
    token      CHAR(32)       CHARACTER SET ascii COLLATE ascii_bin NOT NULL,
    document   LONGTEXT       CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL,
    written_at DATETIME(6)    NOT NULL,
    expires_at DATETIME(6)    NOT NULL,
    INDEX (expires_at)
) ENGINE = InnoDB COMMENT = 'pushonce schema 1';
