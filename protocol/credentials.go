package protocol

import (
	"regexp"
	"strings"
)

const (
	secretWords = "password|passwd|pwd|passphrase|secret|token|sslfactoryarg"
	// secretName matches the names of parameters that hold secrets, such as sslpassword and trustCertificateKeyStorePassword.
	secretName = `\w*(?:` + secretWords + `)\w*`
)

var (
	// urlStart matches the scheme of a URL, which precedes the credentials.
	urlStart = regexp.MustCompile(`^(?i:jdbc:oracle:\w+:|(?:jdbc:)?[a-z][\w+.:-]*://)`)
	// afterCredentials matches the text after the '@' in a DSN such as user:password@tcp(host:port)/database. It
	// distinguishes a DSN from the name of a TCC action, which may also contain an '@'.
	afterCredentials = regexp.MustCompile(`^\w*[(/]`)
	// namedCredentials matches credentials in key=value form, as in "host=db user=app password=secret" or in a URL's
	// query.
	namedCredentials = regexp.MustCompile(`(?i)\b(user|username|` + secretName + `)\s*=\s*('(?:[^'\\]|\\.)*'|[^\s&;]*)`)
	// secretInQuery matches a secret in a URL's query, where only '&' ends a value.
	secretInQuery = regexp.MustCompile(`(?i)([?&]` + secretName + `)=[^&]*`)
	endsInSecret  = regexp.MustCompile(secretInQuery.String() + `$`)
)

// credentialMask replaces a user name or a password.
const credentialMask = "***"

// HideCredentials replaces user names and passwords with "***" in a resource ID, or in a comma-separated list of
// resource IDs. Clients that use seata-go identify a database by its full DSN, so call it before you put a resource ID
// into an error, a log or a web page. Do not use it for IDs that are stored or sent, which must stay unchanged.
func HideCredentials(ids string) string {
	if !mayHaveCredentials(ids) {
		return ids
	}
	list := splitIDs(ids)
	for i, id := range list {
		list[i] = hideCredentialsInID(id)
	}
	return strings.Join(list, ",")
}

// mayHaveCredentials rules out common IDs such as "…?currentSchema=shop". It runs for every branch, so it avoids the
// regular expressions.
func mayHaveCredentials(ids string) bool {
	if !strings.ContainsAny(ids, "@=") {
		return false
	}
	lower := strings.ToLower(ids)
	for word := range strings.SplitSeq("@|user|"+secretWords, "|") {
		if strings.Contains(lower, word) {
			return true
		}
	}
	return false
}

// splitIDs splits a list of resource IDs at its commas. If a secret in a URL's query contains commas, it leaves out the
// rest of that secret.
func splitIDs(ids string) (list []string) {
	var id strings.Builder
	inSecret := false
	for i, part := range strings.Split(ids, ",") {
		if inSecret && !urlStart.MatchString(part) {
			end := strings.IndexByte(part, '&')
			if end < 0 {
				continue
			}
			part = part[end:]
		} else if i > 0 {
			list = append(list, id.String())
			id.Reset()
		}
		id.WriteString(part)
		inSecret = endsInSecret.MatchString(part)
	}
	return append(list, id.String())
}

// hideCredentialsInID is HideCredentials for a single resource ID.
func hideCredentialsInID(id string) string {
	scheme := urlStart.FindString(id)
	rest := secretInQuery.ReplaceAllString(id[len(scheme):], "$1="+credentialMask)
	rest = namedCredentials.ReplaceAllString(rest, "$1="+credentialMask)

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
