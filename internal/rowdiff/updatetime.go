package rowdiff

import "regexp"

var updateTimePattern = regexp.MustCompile(`(?i)^((last_?)?(updated?|modif(y|ied))_?(at|on|time|date)|(last|gmt|date)_?(updated?|modif(y|ied))|mtime)$`)

// IsUpdateTime reports whether column has a conventional name for the time of a row's last change, such as updated_at.
// The column's type cannot decide this: an expiry date is a time that must be undone, and GORM's updated_at may be an
// integer.
func IsUpdateTime(column string) bool { return updateTimePattern.MatchString(column) }
