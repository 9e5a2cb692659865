//go:build linux

package javaclient

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// An unmodified Java client must also work over gRPC (transport.protocol=grpc, since Seata 2.3), where messages use
// codec 40.
func TestUnmodifiedJavaClientOverGRPC(t *testing.T) {
	t.Parallel()
	tc := testenv.Qiao(t)
	java := Start(t, tc.Address(), "java-grpc", "transport.protocol=grpc")
	t.Run("begin and decide without branches", func(t *testing.T) { testNoBranches(t, java) })
	assert.Contains(t, tc.Log(), "transport=grpc application=java-grpc")
	t.Run("TCC", func(t *testing.T) { testTCC(t, java) })
	server := testenv.MySQLServers()[0] // the transport makes no difference to a database
	t.Run("AT restores rows on "+server.Name, func(t *testing.T) { testAT(t, java, server) })
	t.Run("the time-out rolls back", func(t *testing.T) { testTimeout(t, java) })
	t.Run("a killed coordinator comes back", func(t *testing.T) { testRestart(t, tc, java) })
}
