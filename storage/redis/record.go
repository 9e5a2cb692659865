package redis

import (
	"fmt"
	"maps"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/shared"
)

// record is a transaction's state together with the details of how it is stored in
// Redis. They are needed to compute the Redis commands for the transaction's next
// change, and the preconditions of those commands.
type record struct {
	storage.State
	// mark is the value of the field qiao_mark, or empty if the field is missing. It
	// consists of the revision, the token of the last Batch (atomic change), the
	// status and the number of branches, separated by spaces.
	//
	// Every Batch writes a different mark, so the mark identifies the whole state. apply.lua compares it to detect
	// concurrent changes and resent Batches.
	mark string
	// latestCreated is the highest gmtCreate of any branch. Java sorts the branches by that field.
	latestCreated int64
	// lockedRows maps each row that the transaction has locked to the first of its branches that lists the row. The map is
	// immutable, so records can share it.
	lockedRows map[storage.RowKey]int64
	// hiddenRows holds the transaction's other locks, which are behind guards. The lock keys in State lack these rows.
	hiddenRows map[storage.RowKey]storage.Lock
	// danglingBranchKeys lists the keys that are in Seata's list of branches but have no hash. They occur because Java
	// deletes the hash and the list entry in two steps.
	danglingBranchKeys []string
	// damage is the reason why the transaction cannot be decoded, or nil. If it is set, the other fields are
	// meaningless.
	damage error
	// lean is true if the transaction is stored in one hash field instead of in Seata's form (see lean.go).
	lean bool
	// listedBranches is the length of Seata's list of branches.
	listedBranches int
}

// disguisedPrefix begins the mark of a transaction that is shared.Disguised. A node that is too old to track reads
// cannot be kept away from Redis. It takes such a transaction for damaged, and so leaves it and its locks alone.
const disguisedPrefix = "tracked:"

// sharingPrefix has the same effect on a transaction that holds rows behind guards. Such a node would neither list
// nor release those rows.
const sharingPrefix = "sharing:"

// newMark returns the mark for the state s, written by the Batch with the given token.
func newMark(s *storage.State, token string) string {
	prefix := ""
	if shared.Disguised(&s.Global) {
		prefix = disguisedPrefix
	} else if shared.Hides(s) {
		prefix = sharingPrefix
	}
	return prefix + strconv.FormatUint(s.Revision, 10) + " " + token + " " +
		strconv.Itoa(int(shared.SeataStatus(&s.Global))) + " " + strconv.Itoa(len(s.Branches))
}

// isForeign reports whether another program, such as a Java coordinator, has created or changed the transaction. Such a
// program does not update the mark, so the status or the number of branches differs from the mark.
func (r *record) isForeign() bool {
	_, afterRevision, _ := strings.Cut(r.mark, " ")
	_, marked, _ := strings.Cut(afterRevision, " ") // skip the token
	actual := strconv.Itoa(int(shared.SeataStatus(&r.Global))) + " " + strconv.Itoa(len(r.Branches))
	return marked != actual || len(r.danglingBranchKeys) > 0
}

// hashDecoder decodes the fields of a Redis hash, and keeps the first error.
type hashDecoder struct {
	key    string
	values map[string]string
	err    error
}

func (f *hashDecoder) text(name string) string { return f.values[name] }

// number parses an integer field. A missing field is 0, because Java omits fields that have no value.
func (f *hashDecoder) number(name string, bits int) int64 {
	text := f.values[name]
	if text == "" {
		return 0
	}
	n, err := strconv.ParseInt(text, 10, bits)
	if err != nil && f.err == nil {
		f.err = fmt.Errorf("field %s of %s is %.40q: write the number that was there", name, f.key, text)
	}
	return n
}

// decodeRecord decodes a transaction from its own hash (global, stored under key), the hashes of its branches, and the
// hash with each branch's list of locked rows.
func decodeRecord(k keys, key string, global map[string]string, branches []map[string]string, locks map[string]string) (*record, error) {
	f := &hashDecoder{key: key, values: global}
	r := &record{mark: f.text("qiao_mark"), listedBranches: len(branches)}
	if packed := f.text(leanField); packed != "" {
		if err := r.unpack(packed); err != nil {
			return nil, fmt.Errorf("field %s of %s cannot be corrected by hand: restore it: %w", leanField, key, err)
		}
		r.Global.Status = protocol.GlobalStatus(f.number("status", 8)) // another program may have changed it
	} else {
		r.Global = storage.Global{
			ID: f.number("transactionId", 64), Status: protocol.GlobalStatus(f.number("status", 8)),
			ApplicationID: f.text("applicationId"), Group: f.text("transactionServiceGroup"), Name: f.text("transactionName"),
			BeganAt: f.number("beginTime", 64), TimeoutMillis: int32(f.number("timeout", 32)),
			DueAt: f.number("qiao_due", 64), Attempts: int32(f.number("qiao_attempts", 32)), Evidence: f.text("qiao_evidence"),
		}
	}
	r.XID = f.text("xid")
	r.Global.Labels = storage.ParseLabels(f.text(labelsField))

	if f.err != nil {
		return nil, f.err
	}
	if s := r.Global.Status; s < 0 || s > maxStatus {
		return nil, fmt.Errorf("field status of %s is %d: write the number that was there", key, s)
	}
	_, id, err := xid.Parse(r.XID)
	idsMatch := err == nil && id == r.Global.ID && k.global(id) == key
	if !idsMatch {
		return nil, fmt.Errorf("fields xid and transactionId of %s are %.80q and %d: write the values with which the key ends", key, r.XID, r.Global.ID)
	}
	mark, disguised := strings.CutPrefix(strings.TrimPrefix(r.mark, sharingPrefix), disguisedPrefix)
	if disguised {
		shared.Undisguise(&r.Global)
	}
	if revision, _, found := strings.Cut(mark, " "); found {
		r.Revision, err = strconv.ParseUint(revision, 10, 64)
		if err != nil {
			return nil, fmt.Errorf("field qiao_mark of %s is %.40q: delete the field", key, r.mark)
		}
	}

	for _, values := range branches {
		if ghost := values["qiao_ghost"]; ghost != "" { // load.lua reports a listed branch without a hash in this way.
			r.danglingBranchKeys = append(r.danglingBranchKeys, ghost)
			continue
		}
		b, created, err := decodeBranch(k, values, locks)
		if err != nil {
			return nil, err
		}
		if r.lean && r.Branch(b.ID) != nil {
			continue // a duplicate left by an expand that failed halfway
		}
		r.Branches = append(r.Branches, b)
		r.latestCreated = max(r.latestCreated, created)
	}
	r.lockedRows = shared.Held(&r.State, shared.Itself) // shared.Itself leaves the row keys as they are.
	r.hiddenRows = shared.Hidden(&r.State, shared.Itself)
	return r, nil
}

// decodeBranch decodes the hash of a branch. locks maps each branch id to the branch's list of locked rows. created is
// the value of gmtCreate.
func decodeBranch(k keys, values, locks map[string]string) (b storage.Branch, created int64, err error) {
	f := &hashDecoder{key: k.branchNamed(values["branchId"]), values: values}
	created = f.number("gmtCreate", 64)
	b = storage.Branch{
		ID: f.number("branchId", 64), Status: protocol.BranchStatus(f.number("status", 8)),
		ResourceID: f.text("resourceId"), ClientID: f.text("clientId"), ApplicationData: f.text("applicationData"),
		LockKey: f.text("qiao_lock_key"), RequestKey: f.text("qiao_request_key"), RegisteredAt: created,
	}
	if f.text("qiao_registered") != "" {
		b.RegisteredAt = f.number("qiao_registered", 64)
	}
	b.Type, err = branchType(f.text("branchType"))
	if err != nil {
		return b, 0, fmt.Errorf("field branchType of %s is %w", f.key, err)
	}
	rows, locked := locks[values["branchId"]]
	if b.LockKey == "" && rows != "" { // Java stores a branch's rows only in this list.
		b.LockKey = lockKeyOf(k, b.ResourceID, rows)
	}
	lockedWithoutRows := b.LockKey == "" && f.text("qiao_locked") != ""
	b.Locked = locked || lockedWithoutRows
	return b, created, f.err
}

func branchType(name string) (protocol.BranchType, error) {
	for t := protocol.TypeAT; t <= protocol.TypeSagaAnnotation; t++ {
		if t.String() == name {
			return t, nil
		}
	}
	return 0, fmt.Errorf("%.40q: write AT, TCC, SAGA, XA or SAGA_ANNOTATION there", name)
}

// lockKeyOf rebuilds a lock key, such as "stock:1,2;orders:7", from the Redis keys of a branch's row locks, which Java
// joins with semicolons.
func lockKeyOf(k keys, resource, rows string) string {
	var key strings.Builder
	lastTable := ""
	for row := range strings.SplitSeq(strings.TrimPrefix(rows, k.rows()), ";"+k.rows()) {
		table, pk, _ := strings.Cut(strings.TrimPrefix(row, resource+"^^^"), "^^^")
		switch {
		case lastTable == "":
			key.WriteString(table + ":" + pk)
		case lastTable == table:
			key.WriteString("," + pk)
		default:
			key.WriteString(";" + table + ":" + pk)
		}
		lastTable = table
	}
	return key.String()
}

// pairsToMap converts a reply of alternating names and values to a map.
func pairsToMap(reply any) (map[string]string, error) {
	list, ok := reply.([]any)
	if !ok || len(list)%2 != 0 {
		return nil, fmt.Errorf("%w: %T in place of a hash", ErrDamaged, reply)
	}
	values := make(map[string]string, len(list)/2)
	for i := 0; i < len(list); i += 2 {
		name, ok1 := list[i].(string)
		value, ok2 := list[i+1].(string)
		if !ok1 || !ok2 {
			return nil, fmt.Errorf("%w: a hash with a %T", ErrDamaged, list[i+1])
		}
		values[name] = value
	}
	return values, nil
}

// decodeLoad decodes the reply of load.lua. It returns a live transaction, or else the score of its tombstone, or
// neither. If the transaction cannot be decoded, the error wraps storage.ErrDamaged.
func decodeLoad(k keys, key string, reply any) (r *record, tombstone int64, err error) {
	list, ok := reply.([]any)
	switch {
	case !ok:
		return nil, 0, fmt.Errorf("%w: load.lua answered with %T", ErrDamaged, reply)
	case len(list) == 0 || (len(list) == 1 && list[0] == nil):
		return nil, 0, nil
	case len(list) == 1:
		text, _ := list[0].(string)
		tombstone, err = strconv.ParseInt(text, 10, 64)
		if err != nil {
			return nil, 0, fmt.Errorf("%w: a tombstone's score is %q", ErrDamaged, text)
		}
		return nil, tombstone, nil
	case len(list) != 3:
		return nil, 0, fmt.Errorf("%w: load.lua answered with %d parts", ErrDamaged, len(list))
	}
	global, err1 := pairsToMap(list[0])
	locks, err2 := pairsToMap(list[2])
	hashes, ok := list[1].([]any)
	if err1 != nil || err2 != nil || !ok {
		return nil, 0, fmt.Errorf("%w: load.lua answered with %T, %T and %T", ErrDamaged, list[0], list[1], list[2])
	}
	branches := make([]map[string]string, len(hashes))
	for i, hash := range hashes {
		branches[i], err = pairsToMap(hash)
		if err != nil {
			return nil, 0, err
		}
	}
	r, err = decodeRecord(k, key, global, branches, locks)
	if err != nil {
		return nil, 0, fmt.Errorf("%w: %w", storage.ErrDamaged, err)
	}
	return r, 0, nil
}

// leavesLocksUnchanged reports whether b neither takes nor releases row locks.
func leavesLocksUnchanged(b *storage.Batch) bool {
	return len(b.Add)+len(b.Unlock)+len(b.Remove) == 0 && !b.UnlockAll && b.Finish == nil
}

// successor returns the record that results from applying b to r. next is the state after b.
func (r *record) successor(b *storage.Batch, next *storage.State, token string) *record {
	lean := (r.lean || !r.Exists()) && len(next.Branches) <= maxLeanBranches // a transaction never returns to the lean form
	n := &record{State: *next, latestCreated: r.latestCreated, lockedRows: r.lockedRows, lean: lean}
	if !n.lean {
		n.listedBranches = len(next.Branches)
	}
	n.mark = newMark(next, token)
	n.hiddenRows = shared.Hidden(next, shared.Itself)
	for i := range b.Add {
		n.latestCreated = max(n.latestCreated, b.Add[i].RegisteredAt)
	}
	switch {
	case next.Finished():
		n.lockedRows = nil
	case !leavesLocksUnchanged(b):
		n.lockedRows = r.lockedRowsAfter(b, next)
	}
	return n
}

// lockedRowsAfter returns the value of lockedRows after b. For a transaction with many branches, it parses only the
// lock keys of the branches that b may affect.
func (r *record) lockedRowsAfter(b *storage.Batch, next *storage.State) map[storage.RowKey]int64 {
	untouched := shared.Untouched(&r.State, b) // the number of leading branches that b does not affect
	if untouched <= maxLeanBranches || len(r.lockedRows) == 0 {
		return shared.Held(next, shared.Itself)
	}
	// Remove the rows of the branches that b may affect, and then add the rows that these branches hold after b.
	held := maps.Clone(r.lockedRows)
	for row, branch := range shared.HeldFrom(&r.State, untouched, shared.Itself) {
		if held[row] == branch {
			delete(held, row)
		}
	}
	for row, branch := range shared.HeldFrom(next, untouched, shared.Itself) {
		if _, earlier := held[row]; !earlier {
			held[row] = branch
		}
	}
	return held
}
