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
)

// A released instance belongs to a placeholder node whose lease has expired, so that earlier releases adopt it as they
// do the instances of a dead node. Each node has its own placeholder, by which it finds its instances after a restart.
// Other nodes claim released instances by moving their owner rows. Forward, Compensate and earlier releases take one
// with its Batch.Restart instead.
const (
	placeholderPrefix = "(released) "
	likePlaceholder   = " LIKE '" + placeholderPrefix + "%'"
)

func (s *SQL) placeholder() string { return placeholderOf(s.cfg.Node) }

func placeholderOf(node string) string {
	sum := sha256.Sum256([]byte(node)) // the name itself may fill the column
	return placeholderPrefix + hex.EncodeToString(sum[:16])
}

// Release implements Releaser.
func (s *SQL) Release(ctx context.Context, instances map[string]time.Time) error {
	upsert := "ON CONFLICT (node) DO UPDATE SET"
	if s.dialect == mysql {
		upsert = "ON DUPLICATE KEY UPDATE"
	}
	if err := s.awaitPendingCommit(ctx); err != nil { // the next owner must not miss a write of this one
		return fmt.Errorf("saga log: release instances: %w", err)
	}
	err := s.inTx(ctx, func(ctx context.Context, c *sql.Conn) error {
		if err := s.lockNode(ctx, c); err != nil {
			return err
		}
		now := time.Now().UnixMilli()
		_, err := c.ExecContext(ctx, s.q("INSERT INTO qiao_saga_node (node, epoch, alive_until) VALUES (?, 1, ?) "+
			upsert+" alive_until = ?"), s.placeholder(), now, now)
		if err != nil {
			return err
		}
		for ids := range slices.Chunk(slices.Sorted(maps.Keys(instances)), loadChunk) {
			var args []any
			for _, id := range ids {
				args = append(args, id, s.stamp(instances[id]))
			}
			where := repeat("id = ? AND gmt_updated = ?", " OR ", len(ids))
			unchanged, err := scanStrings(c.QueryContext(ctx, s.q("SELECT id FROM {p}state_machine_inst WHERE "+where), args...))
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

// Released implements Releaser.
func (s *SQL) Released(ctx context.Context, id string) (bool, error) {
	found, err := s.column(ctx, "SELECT node FROM qiao_saga_owner WHERE machine_inst_id = ? AND node <> ? AND node"+likePlaceholder,
		id, s.placeholder())
	if err != nil {
		return false, fmt.Errorf("saga log: owner of instance %s: %w", id, err)
	}
	return len(found) > 0, nil
}

// AdoptExcept implements Releaser.
func (s *SQL) AdoptExcept(refused func(id string) bool) { s.refused.Store(&refused) }
