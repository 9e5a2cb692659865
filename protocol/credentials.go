package protocol

import (
	"regexp"
	"strings"
)

var (
	// urlStart is what stands before the credentials in a URL.
	urlStart = regexp.MustCompile(`^(?i:jdbc:oracle:\w+:|(?:jdbc:)?[a-z][\w+.:-]*://)`)
	// afterCredentials follows the '@' in user:password@tcp(host:port)/database. A TCC
	// action may have an '@' in its name, too.
	afterCredentials = regexp.MustCompile(`^\w*[(/]`)
	// namedCredentials are those of host=db user=app password=secret, and of a URL's parameters.
	namedCredentials = regexp.MustCompile(`(?i)\b(user|username|password)\s*=\s*('(?:[^'\\]|\\.)*'|[^\s&;]*)`)
)

const hidden = "***"

// HideCredentials removes users and passwords from a resource id, or from a comma-separated list of them. Use it for
// errors, logs and pages: clients of seata-go name a database by its DSN. Ids that are stored or sent must stay
// unchanged.
func HideCredentials(ids string) string {
	if !strings.ContainsAny(ids, "@=") {
		return ids
	}
	if !strings.Contains(ids, "@") && !namedCredentials.MatchString(ids) { // such as ?currentSchema=shop, for every branch
		return ids
	}
	list := strings.Split(ids, ",")
	for i, id := range list {
		list[i] = hideCredentials(id)
	}
	return strings.Join(list, ",")
}

func hideCredentials(id string) string {
	start := urlStart.FindString(id)
	rest := namedCredentials.ReplaceAllString(id[len(start):], "$1="+hidden)
	// A password may have '@' and '/'. As drivers do, take the last '@' before the database's name.
	address := rest
	if slash := strings.LastIndexByte(rest, '/'); strings.LastIndexByte(rest[:max(slash, 0)], '@') >= 0 {
		address = rest[:slash]
	}
	if at := strings.LastIndexByte(address, '@'); at > 0 && (start != "" || afterCredentials.MatchString(rest[at+1:])) {
		rest = hidden + rest[at:]
	}
	return start + rest
}
