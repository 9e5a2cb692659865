package sagalog

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/ownsql"
	"github.com/qiao-tx/qiao/saga/machine"
)

// A notice asks the engines that share the log to act on a saga, for example to undo it (see machine.Notice). It is
// stored as a row of qiao_saga_owner: the column node holds the notice's kind, and machine_inst_id holds
// "instance#tag".
//
// This layout needs no new table, index or privilege. The queries for owners skip these rows, because they refer to
// neither an existing node nor an existing instance.

// maxNoticeKeyLength is the length of qiao_saga_owner.machine_inst_id.
const maxNoticeKeyLength = 128

// noticeKey returns the primary key of a notice's row.
func noticeKey(n machine.Notice) string { return n.Instance + "#" + n.Tag }

// noticeKeyFits reports whether a notice's key fits into its column.
func noticeKeyFits(n machine.Notice) bool { return len(noticeKey(n)) <= maxNoticeKeyLength }

// addNotices adds the changes for the notices that a Batch posts and removes. If
// b.Unless is set, it also adds the condition that this notice, a request to undo
// the saga, does not exist. It does not post a notice whose key is too long. That
// saga then runs as it would on a store without notices.
func (l *requestBuilder) addNotices(b *machine.Batch) {
	for _, n := range b.Post {
		if noticeKeyFits(n) {
			l.add(insertNotice, noticeKey(n), string(n.Kind))
		}
	}
	for _, n := range b.Remove {
		l.add(deleteNotice, noticeKey(n))
	}
	if n := b.Unless; n != nil {
		l.require(noUndoRequest, noticeKey(*n))
	}
}

// Notices implements NoticeBoard.
func (s *SQL) Notices(ctx context.Context, kinds ...machine.NoticeKind) (all []machine.Notice, err error) {
	if s.isClosed() {
		return nil, ErrClosed
	}
	// Use literals instead of parameters. PostgreSQL then plans the query for these rare values, and not for a node
	// that owns most rows.
	var quoted []string
	for _, kind := range kinds {
		quoted = append(quoted, "'"+strings.ReplaceAll(string(kind), "'", "''")+"'")
	}
	query := "SELECT machine_inst_id, node FROM qiao_saga_owner WHERE node IN (" + strings.Join(quoted, ", ") + ")"
	err = s.forEachRow(ctx, query, nil, func(r *record) error {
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
	for chunk := range slices.Chunk(notices, maxInFlight) {
		l := &requestBuilder{store: s}
		l.addNotices(&machine.Batch{Remove: chunk})
		if err := s.submit(ctx, l.request); err != nil {
			return fmt.Errorf("remove notices: %w", err)
		}
	}
	return nil
}

// RequestUndo implements NoticeBoard. It stores a request to undo a running saga,
// and reports whether it did. It stores nothing if no process would read the
// request. It locks the instance's row, so the request is stored either before or
// after the write that ends the saga.
func (s *SQL) RequestUndo(ctx context.Context, i *machine.Instance, notice machine.Notice) (bool, error) {
	// A node is a process that runs sagas. The notice will be read if the saga's
	// node reads notices, which the node announces by making its epoch a multiple of
	// epochStep. It will also be read if another node is going to take over the
	// saga, because the saga's node has an expired lease or has given the saga up
	// (likePlaceholder).
	query := fmt.Sprintf("SELECT n.node FROM qiao_saga_owner o JOIN qiao_saga_node n ON "+s.equal("n.node", "o.node")+
		" WHERE o.machine_inst_id = ? AND (n.epoch %% %d = 0 OR n.alive_until < ? OR n.node%s)", epochStep, likePlaceholder)
	readers, err := s.queryStrings(ctx, query, i.ID, time.Now().UnixMilli())
	if err != nil {
		return false, fmt.Errorf("saga log: owner of instance %s: %w", i.ID, err)
	}
	if len(readers) == 0 || !noticeKeyFits(notice) {
		return false, nil
	}
	r, err := s.requestOf(&machine.Batch{Guard: i, Post: []machine.Notice{notice}})
	if err != nil {
		return false, err
	}
	err = s.submit(ctx, r)
	return err == nil, err
}

// OutdatedNodes lists the live nodes that run a version of Qiao without notices, which cannot share a log with this
// version. Their epochs are not multiples of epochStep.
func (s *SQL) OutdatedNodes(ctx context.Context) ([]string, error) {
	nodes, err := s.queryStrings(ctx, fmt.Sprintf("SELECT node FROM qiao_saga_node WHERE alive_until >= ? AND epoch %% %d <> 0 AND node NOT%s",
		epochStep, likePlaceholder), time.Now().UnixMilli())
	if err != nil {
		return nil, fmt.Errorf("saga log: read nodes: %w", err)
	}
	return nodes, nil
}

// Instances implements NoticeBoard.
func (s *SQL) Instances(ctx context.Context, ids []string) (all []*machine.Instance, err error) {
	const columns = "id, machine_id, business_key, gmt_end, status, compensation_status, is_running, gmt_updated, excep"
	for chunk := range slices.Chunk(ids, purgeChunkSize) {
		in, args := ownsql.InList(chunk)
		err := s.forEachRow(ctx, "SELECT "+columns+" FROM {p}state_machine_inst WHERE id IN "+in, args, func(r *record) error {
			all = append(all, r.instance())
			return nil
		})
		if err != nil {
			return nil, fmt.Errorf("saga log: read instances: %w", err)
		}
	}
	return all, nil
}

// instancesWithNotice returns the sorted ids of the instances that have a notice of one of the given kinds.
func (s *SQL) instancesWithNotice(ctx context.Context, kinds ...machine.NoticeKind) (ids []string, err error) {
	notices, err := s.Notices(ctx, kinds...)
	for _, n := range notices {
		ids = append(ids, n.Instance)
	}
	slices.Sort(ids)
	return slices.Compact(ids), err
}
