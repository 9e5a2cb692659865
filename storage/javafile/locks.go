package javafile

import (
	"fmt"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// restoreLocks reconstructs the row locks by granting them to the branches in the order of registration, as Java did.
//
// If two transactions name the same row, the earlier transaction must have released its locks, although no record says
// so yet. Its branch is then unlocked, and the transaction is marked as decided. restoreLocks returns the number of
// branches that were unlocked in this way.
func (p *replay) restoreLocks() (unlocked int64, err error) {
	holders := make(map[storage.RowKey]holder)
	for _, l := range p.lockingBranches {
		s := p.live[l.xid]
		if s == nil || !keepsLocks(s.global.status) {
			continue
		}
		b := s.branch(l.id)
		if b == nil || b.Type != protocol.TypeAT || b.LockKey == "" {
			continue
		}
		rows, err := storage.RowKeys(b.ResourceID, b.LockKey)
		if err != nil {
			return unlocked, fmt.Errorf("%w: branch %d of %s: %w", ErrDamaged, b.ID, l.xid, err)
		}
		b.Locked = true
		for _, row := range rows {
			h := holders[row]
			if h.xid != l.xid {
				if n := h.releaseRows(); n > 0 {
					p.live[h.xid].decided = true
					unlocked += n
				}
				h = holder{xid: l.xid}
			}
			h.branches = append(h.branches, b)
			holders[row] = h
		}
	}
	return unlocked, nil
}

// holder identifies the transaction that holds a row's lock, and lists its branches that name the row.
type holder struct {
	xid      string
	branches []*storage.Branch
}

// releaseRows releases all locks of the holder's branches. It returns the number of branches that still had locks.
func (h holder) releaseRows() (n int64) {
	for _, b := range h.branches {
		if b.Locked {
			b.Locked = false
			n++
		}
	}
	return n
}

func (s *session) branch(id int64) *storage.Branch {
	for i := range s.branches {
		if s.branches[i].ID == id {
			return &s.branches[i]
		}
	}
	return nil
}
