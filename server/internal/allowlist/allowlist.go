// Package allowlist decides which URLs the coordinator may call for branches that are enlisted over HTTP. It implements
// the setting http.allow.
//
// It does not normalize URLs. Servers and proxies disagree about escapes, dot segments, backslashes and path
// parameters, so a URL whose path has any of them is refused.
package allowlist

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"unicode"
)

const maxURLLength = 512

// List is a list of allowed URL prefixes. An empty List allows nothing.
type List []prefix

// prefix is a URL without its query. The path ends with a slash, so that only whole segments match.
type prefix struct{ scheme, host, port, path string }

// Parse parses a list of URL prefixes that are separated by commas or white space.
func Parse(text string) (List, error) {
	var list List
	isSeparator := func(r rune) bool { return r == ',' || unicode.IsSpace(r) }
	for i, entry := range strings.FieldsFunc(text, isSeparator) {
		p, err := parseEntry(entry)
		if err != nil {
			return nil, fmt.Errorf("entry %d: %w", i+1, err)
		}
		list = append(list, p)
	}
	return list, nil
}

// parseEntry parses one entry of the list, which is a URL without a query.
func parseEntry(entry string) (prefix, error) {
	p, err := parseURL(entry)
	if err != nil {
		return prefix{}, err
	}
	if strings.Contains(entry, "?") {
		return prefix{}, errors.New("a prefix must have no query")
	}
	return p, nil
}

// Check returns nil if target has the scheme, host and port of an entry, and a path equal to or below the entry's path.
// For example, http://stock/tcc allows http://stock/tcc/confirm, but not http://stock/tcc2. The error message contains
// neither credentials nor the query.
func (l List) Check(target string) error {
	t, err := parseURL(target)
	if err != nil {
		return err
	}
	for _, p := range l {
		sameOrigin := p.scheme == t.scheme && p.host == t.host && p.port == t.port
		if sameOrigin && strings.HasPrefix(t.path, p.path) {
			return nil
		}
	}
	shown, _, _ := strings.Cut(target, "?")
	return fmt.Errorf("%s is not on the allow-list", shown)
}

var defaultPorts = map[string]string{"http": "80", "https": "443"}

// parseURL validates an entry of the list or a target URL, and converts it to the form in which they are compared.
func parseURL(text string) (prefix, error) {
	if len(text) > maxURLLength {
		return prefix{}, fmt.Errorf("the URL has %d bytes, at most %d are allowed", len(text), maxURLLength)
	}
	base, query, _ := strings.Cut(text, "?")
	u, err := url.Parse(text)
	switch {
	case err != nil || defaultPorts[u.Scheme] == "" || u.Hostname() == "":
		return prefix{}, errors.New("want a URL such as http://stock:8080/tcc/ or https://stock.example.org/")
	case u.User != nil:
		return prefix{}, errors.New("the URL must have no user name or password")
	case !hasOnlyChars(base, "/:[]") || !hasOnlyChars(u.Path, "/:"): // Brackets are allowed only around an IPv6 host.
		return prefix{}, errors.New("the URL's host and path may have only letters, digits and - . _ ~ : /")
	case !hasOnlyChars(query, "/:=&%+,"):
		return prefix{}, errors.New("the URL's query must be percent-encoded, and no fragment may follow")
	case strings.Contains(u.Path, "//") || strings.Contains(u.Path, "/."):
		return prefix{}, errors.New("no segment of the URL's path may be empty or begin with a dot")
	}
	port := cmp.Or(u.Port(), defaultPorts[u.Scheme])
	return prefix{u.Scheme, strings.ToLower(u.Hostname()), port, strings.TrimSuffix(u.Path, "/") + "/"}, nil
}

// hasOnlyChars reports whether text consists only of the unreserved characters of RFC 3986 and the characters in extra.
func hasOnlyChars(text, extra string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool {
		alphanumeric := 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9'
		return !alphanumeric && !strings.ContainsRune("-._~", r) && !strings.ContainsRune(extra, r)
	})
}
