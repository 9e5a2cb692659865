package failover

import (
	"io"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/server/operator"
)

// servers is a fake transport whose servers behave according to their host names. It records which servers receive a
// request other than a probe.
type servers struct{ asked []string }

func (s *servers) RoundTrip(r *http.Request) (*http.Response, error) {
	answer := &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader("{}"))}
	probed := r.URL.Path == "/ready"
	if !probed {
		s.asked = append(s.asked, r.Host)
	}
	switch {
	case r.Host == "dead":
		return nil, syscall.ECONNREFUSED
	case r.Host == "frozen", r.Host == "freezing" && !probed:
		<-r.Context().Done()
		return nil, r.Context().Err()
	case r.Host == "dying" && !probed:
		return nil, io.EOF
	case r.Host == "unready" && probed:
		answer.StatusCode = http.StatusServiceUnavailable
	}
	return answer, nil
}

func TestWhichServersAreAsked(t *testing.T) {
	for _, test := range []struct {
		servers, asked, err string
		acts                bool
	}{
		{servers: "first second", asked: "first"},
		{servers: "dead frozen unready good", asked: "good", acts: true},
		{servers: "unready frozen dead", asked: "unready"},
		{servers: "dying good", asked: "dying good"},
		{servers: "dead dying good", asked: "dying", acts: true, err: "may have carried out"},
		{servers: "dead freezing good", asked: "freezing", acts: true, err: "no other server was asked"},
		{servers: "dead dying", asked: "dying dying", err: "the server at dying did not answer"},
		{servers: "dead frozen", acts: true, err: "no server answers at http://dead (connection refused), http://frozen"},
	} {
		t.Run(test.servers, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				base := new(servers)
				transport := &Transport{Base: base}
				for name := range strings.FieldsSeq(test.servers) {
					transport.Servers = append(transport.Servers, "http://"+name)
				}
				c := operator.Client{Server: transport.Servers[0], HTTP: &http.Client{Transport: transport, Timeout: 2 * probeTimeout}}
				var err error
				if test.acts {
					_, err = c.Act(t.Context(), "xid", operator.Action{})
				} else {
					_, err = c.Overview(t.Context())
				}
				require.Equal(t, test.asked, strings.Join(base.asked, " "))
				if test.err == "" {
					require.NoError(t, err)
				} else {
					require.ErrorContains(t, err, test.err)
				}
			})
		})
	}
}
