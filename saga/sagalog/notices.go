package sagalog

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/saga/machine"
)

// A notice is a row of qiao_saga_owner, with its kind in the place of a node. That needs no new table, index or
// privilege, and earlier releases overlook it, because neither its node nor its instance exists.

// maxKey is the length of qiao_saga_owner.machine_inst_id.
const maxKey = 128

func keyOf(n machine.Notice) string { return n.Instance + "#" + n.Tag }

func fits(n machine.Notice) bool { return len(keyOf(n)) <= maxKey }

// notices adds the changes for the notices of a Batch. One whose key is too long is left out, so that its saga runs as
// on a store without notices.
func (l *changeList) notices(b *machine.Batch) {
	for _, n := range b.Post {
		if fits(n) {
			l.add(insertNotice, keyOf(n), string(n.Kind))
		}
	}
	for _, n := range b.Remove {
		l.add(deleteNotice, keyOf(n))
	}
	if n := b.Unless; n != nil {
		l.require(noUndoRequest, keyOf(*n))
	}
}

// Notices implements NoticeBoard.
func (s *SQL) Notices(ctx context.Context, kinds ...machine.NoticeKind) (all []machine.Notice, err error) {
	if s.isClosed() {
		return nil, ErrClosed
	}
	// With literals, PostgreSQL plans for these rare values instead of for a node that owns most rows.
	var quoted []string
	for _, kind := range kinds {
		quoted = append(quoted, "'"+strings.ReplaceAll(string(kind), "'", "''")+"'")
	}
	err = s.each(ctx, "SELECT machine_inst_id, node FROM qiao_saga_owner WHERE node IN ("+strings.Join(quoted, ", ")+")", nil, func(r *record) error {
		key := r.text("machine_inst_id")
		if at := strings.LastIndexByte(key, '#'); at >= 0 {
			all = append(all, machine.Notice{Kind: machine.NoticeKind(r.text("node")), Instance: key[:at], Tag: key[at+1:]})
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("saga log: read notices: %w", err)
	}
	return all, nil
}

// RemoveNotices implements NoticeBoard.
func (s *SQL) RemoveNotices(ctx context.Context, notices []machine.Notice) error {
	if s.isClosed() {
		return ErrClosed
	}
	for some := range slices.Chunk(notices, maxInFlight) {
		l := &changeList{s: s}
		l.notices(&machine.Batch{Remove: some})
		if err := s.submit(ctx, l.request); err != nil {
			return fmt.Errorf("remove notices: %w", err)
		}
	}
	return nil
}

// RequestUndo implements NoticeBoard. It locks the instance, so that the request comes either before or after its end.
func (s *SQL) RequestUndo(ctx context.Context, i *machine.Instance, notice machine.Notice) (bool, error) {
	readers, err := s.column(ctx, fmt.Sprintf("SELECT n.node FROM qiao_saga_owner o JOIN qiao_saga_node n ON n.node = o.node "+
		"WHERE o.machine_inst_id = ? AND (n.epoch %% %d = 0 OR n.alive_until < ? OR n.node%s)", epochStep, likePlaceholder), i.ID, time.Now().UnixMilli())
	if err != nil {
		return false, fmt.Errorf("saga log: owner of instance %s: %w", i.ID, err)
	}
	if len(readers) == 0 || !fits(notice) {
		return false, nil
	}
	r, err := s.requestOf(&machine.Batch{Guard: i, Post: []machine.Notice{notice}})
	if err != nil {
		return false, err
	}
	err = s.submit(ctx, r)
	return err == nil, err
}

// AllPostNotices implements NoticeBoard.
func (s *SQL) AllPostNotices(ctx context.Context, since time.Time) (bool, error) {
	older, err := s.column(ctx, fmt.Sprintf("SELECT node FROM qiao_saga_node WHERE alive_until >= ? AND epoch %% %d <> 0 AND node NOT%s",
		epochStep, likePlaceholder), since.UnixMilli())
	if err != nil {
		return false, fmt.Errorf("saga log: read nodes: %w", err)
	}
	return len(older) == 0, nil
}

// Instances implements NoticeBoard.
func (s *SQL) Instances(ctx context.Context, ids []string) (all []*machine.Instance, err error) {
	const columns = "id, machine_id, business_key, gmt_end, status, compensation_status, is_running, gmt_updated, excep"
	for some := range slices.Chunk(ids, purgeChunk) {
		in, args := inList(some)
		err := s.each(ctx, "SELECT "+columns+" FROM {p}state_machine_inst WHERE id IN "+in, args,
			func(r *record) error { all = append(all, r.instance()); return nil })
		if err != nil {
			return nil, fmt.Errorf("saga log: read instances: %w", err)
		}
	}
	return all, nil
}

// noticed returns the ids of the instances that have a notice of some kinds.
func (s *SQL) noticed(ctx context.Context, kinds ...machine.NoticeKind) (ids []string, err error) {
	notices, err := s.Notices(ctx, kinds...)
	for _, n := range notices {
		ids = append(ids, n.Instance)
	}
	slices.Sort(ids)
	return slices.Compact(ids), err
}
