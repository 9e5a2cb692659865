package grpc_test

import (
	"os"
	"regexp"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// requireForwardsTransaction checks that a gateway forwards the transaction's metadata, for unary calls and for
// streams.
func requireForwardsTransaction(t *testing.T, gateway string) {
	t.Helper()
	conn := dial(t, gateway)
	ctx := xid.NewContext(t.Context(), theXID)
	got, err := ask(ctx, conn, "")
	require.NoError(t, err)
	assert.Equal(t, theXID+" AT", got)
	s, err := talk(ctx, conn)
	require.NoError(t, err)
	got, err = s.say("hello")
	require.NoError(t, err)
	assert.Equal(t, "hello: "+theXID+" AT", got)
	require.NoError(t, s.CloseSend())
}

// With the settings in docs/gateways.md, nginx forwards the transaction's metadata.
func TestThroughNginx(t *testing.T) {
	t.Parallel()
	requireForwardsTransaction(t, testenv.Nginx(t, `server {
		listen 8080 http2;
		underscores_in_headers on;
		location / { grpc_pass grpc://`+serve(t, &echo, carry.Policy{})+`; }
	}`))
}

// With the configuration in docs/gateways.md, Envoy forwards the transaction's metadata.
func TestThroughEnvoy(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/gateways.md")
	require.NoError(t, err)
	block := regexp.MustCompile("(?s)\n## Envoy\n.*?```yaml\n(.*?)```").FindStringSubmatch(string(page))
	require.Len(t, block, 2)
	requireForwardsTransaction(t, testenv.Envoy(t, block[1], serve(t, &echo, carry.Policy{})))
}
