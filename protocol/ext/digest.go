package ext

// IsDigest reports whether a fingerprint is that of a large value's digest; see ColumnWrite.BeforeAlias.
func IsDigest(fingerprint uint64) bool { return fingerprint>>63 == 1 && fingerprint&0xffff == 4 }
