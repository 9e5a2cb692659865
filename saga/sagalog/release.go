package sagalog

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/internal/ownsql"
)

// A node is a process that runs sagas (instances), and each running saga has an
// owner row in qiao_saga_owner that names its node. A node releases an instance when
// it gives the instance up for other nodes to run, for example at shutdown. The
// instance's owner is then a placeholder: a row in qiao_saga_node with an expired
// lease. Each node has its own placeholder, which lets it find its released
// instances after a restart.
//
// Other nodes claim released instances by updating their owner rows (see claim.go). Forward and Compensate take a
// released instance by writing a Batch.Restart instead.
const (
	placeholderPrefix = "(released) "
	likePlaceholder   = " LIKE '" + placeholderPrefix + "%'"
)

func (s *SQL) placeholder() string { return placeholderOf(s.cfg.Node) }

func placeholderOf(node string) string {
	sum := sha256.Sum256([]byte(node)) // Use a hash, because the node's name alone may fill the column.
	return placeholderPrefix + hex.EncodeToString(sum[:16])
}

// Release implements Releaser. It passes the given sagas to this node's placeholder.
// instances maps each saga's id to its Updated time as this node knows it. A saga
// whose stored time differs has been restarted since, and is skipped.
func (s *SQL) Release(ctx context.Context, instances map[string]time.Time) error {
	upsert := "ON CONFLICT (node) DO UPDATE SET"
	if s.dialect == mysql {
		upsert = "ON DUPLICATE KEY UPDATE"
	}
	if err := s.settleUnknownWrites(ctx); err != nil { // The next owner must not miss a late write of this node.
		return fmt.Errorf("saga log: release instances: %w", err)
	}
	err := s.inTx(ctx, func(ctx context.Context, c *sql.Conn) error {
		if err := s.lockNode(ctx, c); err != nil {
			return err
		}
		now := time.Now().UnixMilli()
		_, err := c.ExecContext(ctx, s.rewriteSQL("INSERT INTO qiao_saga_node (node, epoch, alive_until) VALUES (?, 1, ?) "+
			upsert+" alive_until = ?"), s.placeholder(), now, now)
		if err != nil {
			return err
		}
		for ids := range slices.Chunk(slices.Sorted(maps.Keys(instances)), loadChunkSize) {
			var args []any
			for _, id := range ids {
				args = append(args, id, s.formatTime(instances[id]))
			}
			where := ownsql.Repeat("id = ? AND gmt_updated = ?", " OR ", len(ids))
			unchanged, err := scanStrings(c.QueryContext(ctx, s.rewriteSQL("SELECT id FROM {p}state_machine_inst WHERE "+where), args...))
			if err != nil {
				return err
			}
			if err := s.transfer(ctx, c, unchanged, s.cfg.Node, s.placeholder()); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("saga log: release instances: %w", err)
	}
	return nil
}

// Released implements Releaser. It reports whether another node has released the saga.
func (s *SQL) Released(ctx context.Context, id string) (bool, error) {
	found, err := s.queryStrings(ctx, "SELECT node FROM qiao_saga_owner WHERE machine_inst_id = ? AND node <> ? AND node"+likePlaceholder,
		id, s.placeholder())
	if err != nil {
		return false, fmt.Errorf("saga log: owner of instance %s: %w", id, err)
	}
	return len(found) > 0, nil
}

// AdoptExcept implements Releaser. This node will not claim the released sagas for
// which refused returns true.
func (s *SQL) AdoptExcept(refused func(id string) bool) { s.refused.Store(&refused) }
