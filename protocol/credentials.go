package protocol

import (
	"regexp"
	"strings"
)

var (
	// urlStart matches the scheme of a URL, which precedes the credentials.
	urlStart = regexp.MustCompile(`^(?i:jdbc:oracle:\w+:|(?:jdbc:)?[a-z][\w+.:-]*://)`)
	// afterCredentials matches the text after the '@' in a DSN such as user:password@tcp(host:port)/database. It
	// distinguishes a DSN from the name of a TCC action, which may also contain an '@'.
	afterCredentials = regexp.MustCompile(`^\w*[(/]`)
	// namedCredentials matches credentials in key=value form, as in "host=db user=app password=secret" or in a URL's
	// query.
	namedCredentials = regexp.MustCompile(`(?i)\b(user|username|password)\s*=\s*('(?:[^'\\]|\\.)*'|[^\s&;]*)`)
)

// credentialMask replaces a user name or a password.
const credentialMask = "***"

// HideCredentials replaces user names and passwords with "***" in a resource ID, or in a comma-separated list of
// resource IDs. Clients that use seata-go identify a database by its full DSN, so call it before you put a resource ID
// into an error, a log or a web page. Do not use it for IDs that are stored or sent, which must stay unchanged.
func HideCredentials(ids string) string {
	if !strings.ContainsAny(ids, "@=") {
		return ids
	}
	if !strings.Contains(ids, "@") && !namedCredentials.MatchString(ids) {
		// This is a fast path for common IDs such as "…?currentSchema=shop".
		return ids
	}
	list := strings.Split(ids, ",")
	for i, id := range list {
		list[i] = hideCredentialsInID(id)
	}
	return strings.Join(list, ",")
}

// hideCredentialsInID is HideCredentials for a single resource ID.
func hideCredentialsInID(id string) string {
	scheme := urlStart.FindString(id)
	rest := namedCredentials.ReplaceAllString(id[len(scheme):], "$1="+credentialMask)

	// A password may contain '@' and '/'. Like the database drivers, use the last '@' before the database name.
	address := rest
	slash := strings.LastIndexByte(rest, '/')
	if slash >= 0 && strings.LastIndexByte(rest[:slash], '@') >= 0 {
		address = rest[:slash]
	}
	at := strings.LastIndexByte(address, '@')
	if at <= 0 {
		return scheme + rest
	}
	isURLOrDSN := scheme != "" || afterCredentials.MatchString(rest[at+1:])
	if isURLOrDSN {
		rest = credentialMask + rest[at:]
	}
	return scheme + rest
}
