//go:build linux

package coexist

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

func TestNeighboursSucceed(t *testing.T) {
	for _, server := range servers() {
		t.Run(server.name, func(t *testing.T) {
			t.Parallel()
			for _, mode := range []mode{at, xa} {
				for _, load := range []load{lowRate, highRate} {
					t.Run(fmt.Sprintf("%s/%s", mode, load.name), func(t *testing.T) { testNeighbours(t, server, mode, load) })
				}
			}
		})
	}
}

func testNeighbours(t *testing.T, server server, mode mode, load load) {
	s := openShop(t, server)
	// The server lets writers overtake a waiting LOCK TABLES. Callers that start again right after a deadlock can
	// therefore starve mysqldump, even in plain SQL.
	s.deadlockBackoff = 500 * time.Millisecond
	s.run(mode, load)
	try := func(name string, neighbour func(context.Context) error) {
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		assert.NoError(t, neighbour(ctx), name)
		s.awaitOrders(3)
	}
	try("backup", func(ctx context.Context) error { return s.dump(ctx) })
	if s.driver == "mysql" {
		try("backup from a snapshot", func(ctx context.Context) error { return s.dump(ctx, "--single-transaction") })
	}
	for range 5 { // no lock may outlast the order that took it
		try("migration with NOWAIT", func(ctx context.Context) (err error) {
			s.betweenOrders(func() { err = s.migrateWithoutWaiting(ctx) })
			return err
		})
	}
	try("migration", s.migrate)
	try("large program", func(ctx context.Context) error { return s.takeMost(ctx, func() { s.awaitOrders(30) }) })
}
