package redact

import "strings"

// URL removes the user name and password from a URL that may be malformed, so that url.URL.Redacted cannot be used.
// A password may contain any characters, so everything between the scheme and the last '@' is removed.
func URL(text string) string {
	at := strings.LastIndexByte(text, '@')
	if at < 0 {
		return text
	}
	scheme, _, found := strings.Cut(text[:at], "://")
	if !found || strings.Contains(scheme, ":") {
		return Mark + text[at:]
	}
	return scheme + "://" + Mark + text[at:]
}
