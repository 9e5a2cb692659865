//go:build linux

package javaclient

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// testFullStore checks that, while the coordinator's store is full, an unmodified Java service gets a clear error for
// new work, but can still commit its open transactions. The tests of cmd/qiao check the same for a Go client.
func testFullStore(t *testing.T) {
	redis := testenv.Redis(t)
	c := testenv.Qiao(t, redis.StoreFlags()...)
	java := Start(t, c.Address(), "java-service")
	java.Must(javapeer.Command{"op": "resource", "name": "debit"})
	begin := javapeer.Command{"op": "begin", "name": "shop", "timeout": ampleTimeoutMillis}
	try := javapeer.Command{"op": "try", "xid": java.Must(begin).XID, "name": "debit"}
	java.Must(try)

	redis.Do(t, "CONFIG SET maxmemory 1mb")
	for _, more := range []javapeer.Command{begin, try} {
		assert.Contains(t, java.Do(more).Error, "the store is nearly full")
	}
	assert.Equal(t, "Committed", java.Must(javapeer.Command{"op": "commit", "xid": try["xid"]}).Status)
	redis.Do(t, "CONFIG SET maxmemory 0")
	java.Must(begin)
}
