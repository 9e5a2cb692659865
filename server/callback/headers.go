package callback

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
)

const (
	maxHeaders     = 16
	maxHeaderBytes = 4096 // total size of all names and values
)

var (
	headerName  = regexp.MustCompile(`^[\w-]{1,64}$`)
	headerValue = regexp.MustCompile(`^[ -~]*$`)
	// reservedHeader matches the headers that a branch must not set: Qiao's headers, transport headers, and headers that
	// could make a proxy or framework route the call to a target outside the allow-list.
	reservedHeader = regexp.MustCompile(`(?i)^(qiao-.*|tx-xid|tx-branch-type|idempotency-key|user-agent|` +
		`host|content-.*|connection|keep-alive|te|trailer|transfer-encoding|accept-encoding|upgrade|http2-settings|expect|proxy(-.*)?|` +
		`via|forwarded|x-forwarded-.*|x-real-ip|x-(original|rewrite)-ur[il]|x-http-method.*|x-method-override|x-envoy-.*)$`)
	wordPattern = regexp.MustCompile(`[[:alnum:]]+`)
)

// checkHeaders validates a branch's custom headers and returns them with canonical names. Its errors never quote a
// value, which may be a secret.
func checkHeaders(given map[string]string) (map[string]string, error) {
	headers := make(map[string]string, len(given))
	size := 0
	for name, value := range given {
		name = http.CanonicalHeaderKey(name)
		_, repeated := headers[name]
		switch {
		case !headerName.MatchString(name): // Do not quote the name: it may be a whole header line, including the value.
			return nil, fmt.Errorf("a name of %d bytes is invalid: use 1 to 64 letters, digits and - _", len(name))
		case reservedHeader.MatchString(strings.ReplaceAll(name, "_", "-")): // CGI and WSGI treat _ and - alike
			return nil, fmt.Errorf("%s belongs to Qiao, the transport or proxies: leave it out", name)
		case repeated:
			return nil, fmt.Errorf("%s is there twice: join its values with a comma", name)
		case !headerValue.MatchString(value):
			return nil, fmt.Errorf("the value of %s is not printable ASCII: percent-encode it", name)
		}
		headers[name] = value
		size += len(name) + len(value)
	}
	if len(headers) > maxHeaders || size > maxHeaderBytes {
		return nil, fmt.Errorf("there are %d with %d bytes: send at most %d with %d bytes", len(headers), size, maxHeaders, maxHeaderBytes)
	}
	return headers, nil
}

// maskHeaderValues prepares a participant's error text for operators. It replaces every occurrence of a header value with
// asterisks, and truncates the text to maxReasonBytes bytes.
//
// It also masks each word of a value separately, because error pages escape punctuation, and may quote a token without
// its scheme ("abc123" from "Bearer abc123").
func maskHeaderValues(text string, headers map[string]string) string {
	const shortWord = 3 // Words up to this length are masked only as whole words, because they occur inside many other words.

	// Mask before the final truncation, so that a value that crosses the limit is still recognized.
	text = text[:min(len(text), maxReasonBytes+maxHeaderBytes)]
	var patterns []string
	for _, value := range headers {
		for _, part := range append(wordPattern.FindAllString(value, -1), strings.TrimSpace(value)) {
			if len(part) > shortWord {
				patterns = append(patterns, regexp.QuoteMeta(part))
			} else {
				patterns = append(patterns, `\b`+regexp.QuoteMeta(part)+`\b`)
			}
		}
	}
	if len(patterns) > 0 {
		values := regexp.MustCompile("(?i)" + strings.Join(patterns, "|"))
		values.Longest()
		text = values.ReplaceAllStringFunc(text, func(found string) string { return strings.Repeat("*", len(found)) })
	}
	return strings.ToValidUTF8(strings.TrimSpace(text[:min(len(text), maxReasonBytes)]), "")
}
