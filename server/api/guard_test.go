package api

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/server/operator"
)

// Each case is a request from this machine to 127.0.0.1:8091, changed by the given headers.
func TestWhoMayAct(t *testing.T) {
	for name, test := range map[string]struct {
		header string
		may    bool
	}{
		"a program":                     {"", true},
		"by name":                       {"Host: localhost:8091", true},
		"over IPv6":                     {"Host: [::1]:8091|From: [::1]:4000", true},
		"the server's own page":         {"Origin: http://127.0.0.1:8091|Sec-Fetch-Site: same-origin", true},
		"typed into the browser":        {"Sec-Fetch-Site: none", true},
		"from elsewhere":                {"From: 10.0.0.7:4000", false},
		"through Istio":                 {"From: 127.0.0.6:4000", false},
		"through Istio, mapped":         {"From: [::ffff:127.0.0.6]:4000", false},
		"through Istio over IPv6":       {"From: [::6]:4000", false},
		"from another local address":    {"From: 127.0.1.1:4000", true},
		"through a proxy":               {"X-Forwarded-For: 10.0.0.7", false},
		"through another proxy":         {"Forwarded: for=10.0.0.7", false},
		"a name that leads here":        {"Host: rebound.example:8091", false},
		"a name like localhost":         {"Host: localhost.example:8091", false},
		"another page":                  {"Origin: https://example.org", false},
		"another page, a sandboxed one": {"Origin: null", false},
		"another port's page":           {"Origin: http://127.0.0.1:3000|Sec-Fetch-Site: same-site", false},
		"another page without Origin":   {"Sec-Fetch-Site: cross-site", false},
	} {
		t.Run(name, func(t *testing.T) {
			r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "http://127.0.0.1:8091/", nil)
			r.RemoteAddr = "127.0.0.1:4000"
			for line := range strings.SplitSeq(test.header, "|") {
				name, value, _ := strings.Cut(line, ": ")
				switch name {
				case "":
				case "Host":
					r.Host = value
				case "From":
					r.RemoteAddr = value
				default:
					r.Header.Set(name, value)
				}
			}
			require.NoError(t, new(Server).authorizeWithoutAccounts(r, operator.Read), "a question")
			distrusting := Server{cfg: Config{DistrustLoopback: true}}
			require.NoError(t, distrusting.authorizeWithoutAccounts(r, operator.Read))
			require.Error(t, distrusting.authorizeWithoutAccounts(r, operator.Operate))
			if err := new(Server).authorizeWithoutAccounts(r, operator.Operate); test.may {
				require.NoError(t, err)
			} else {
				require.Equal(t, http.StatusForbidden, failureOf(err).status)
				require.NotEmpty(t, failureOf(err).body.Remedy)
			}
		})
	}
}
