package history

import (
	"encoding/binary"
	"fmt"
	"iter"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage"
)

// record is the stored summary of one finished transaction. Times are milliseconds
// since the Unix epoch. Records are stored in compressed blocks. The same encoding
// also carries fragments, the pieces of a transaction's list of events: see
// newFragment.
type record struct {
	began, ended, timeout         int64
	outcome                       protocol.GlobalStatus
	xid, application, group, name string
	labels                        storage.Labels
	// participants lists the services that took part, encoded by
	// storage.State.Participants.
	participants string
}

// maxTextLength is the maximum length of the application, group and name in a record.
const maxTextLength = 1024

func clip(text string) string {
	if len(text) <= maxTextLength {
		return text
	}
	return protocol.Truncate(text, maxTextLength)
}

// recordOf returns the record of the transaction that the write b finishes. before
// is the transaction's state before b.
func recordOf(before *storage.State, b *storage.Batch) record {
	s := stateWithRemovedBranches(before, b)
	g := &s.Global
	if before.Global.Status == protocol.StatusBegin {
		// The decision and the end are in one Batch, so the resources are not in the labels yet.
		g.Labels = g.Labels.WithResources(s.Branches)
	}
	for _, name := range [...]string{storage.LabelCalls, storage.LabelOffenders} {
		// These labels describe single branches. They are stored with the
		// transaction's events instead.
		if g.Labels.Get(name) != "" {
			g.Labels = g.Labels.Without(name)
		}
	}
	return record{
		began: g.BeganAt, ended: b.At, timeout: g.Timeout(), outcome: b.Finish.Outcome, xid: b.XID,
		application: clip(g.ApplicationID), group: clip(g.Group), name: clip(g.Name), labels: g.Labels,
		participants: s.Participants(),
	}
}

// The classes of blocks. Committed transactions and all others are stored in separate blocks, so that they can have
// different retentions. numClasses is the number of these classes.
const (
	classCommitted = iota
	classFailed
	numClasses
)

// classLoose is the class of the blocks with loose fragments, which are stored separately from their records. These blocks
// are pruned like those of failed transactions.
const classLoose = numClasses

func (r *record) class() int {
	if r.outcome == protocol.StatusCommitted {
		return classCommitted
	}
	return classFailed
}

// appendTo appends the record's encoding to dst. Fields that rarely differ between records are adjacent, which
// compresses best.
func (r *record) appendTo(dst []byte) []byte {
	for _, n := range [...]int64{r.ended - r.began, r.ended, r.timeout, int64(r.outcome)} {
		dst = binary.AppendVarint(dst, n)
	}
	return appendTexts(dst, r.application, r.group, r.name, r.participants, r.xid, string(r.labels))
}

func appendTexts(dst []byte, texts ...string) []byte {
	for _, text := range texts {
		dst = append(binary.AppendVarint(dst, int64(len(text))), text...)
	}
	return dst
}

// reader decodes varints and length-prefixed strings. The strings are all slices of one copy of raw, so clone any that
// must outlive the block. valid becomes false at the first error.
type reader struct {
	raw    []byte
	texts  string
	offset int
	valid  bool
}

func newReader(raw []byte) *reader { return &reader{raw: raw, texts: string(raw), valid: true} }

func (in *reader) more() bool { return in.valid && in.offset < len(in.raw) }

func (in *reader) number() int64 {
	n, size := binary.Varint(in.raw[in.offset:])
	in.offset += max(size, 0)
	in.valid = in.valid && size > 0
	return n
}

func (in *reader) text() string {
	n := in.number()
	in.valid = in.valid && n >= 0 && n <= int64(len(in.raw)-in.offset)
	if !in.valid {
		return ""
	}
	in.offset += int(n)
	return in.texts[in.offset-int(n) : in.offset]
}

// eachRecord calls f with each record in raw, and reports whether all of raw was valid. The record is reused between
// calls.
func eachRecord(raw []byte, f func(*record)) (valid bool) {
	in := newReader(raw)
	var r record
	for in.more() {
		duration := in.number()
		r.ended = in.number()
		r.began = r.ended - duration
		r.timeout = in.number()
		r.outcome = protocol.GlobalStatus(in.number())
		r.application = in.text()
		r.group = in.text()
		r.name = in.text()
		r.participants = in.text()
		r.xid = in.text()
		r.labels = storage.Labels(in.text())
		if in.valid {
			f(&r)
		}
	}
	return in.valid
}

func (r *record) key() string { return r.labels.Get(storage.LabelKey) }

// uncertain reports whether the transaction was rolled back after a backup was restored. It may have been committed
// after that backup was taken.
func (r *record) uncertain() bool {
	return r.class() == classFailed && r.labels.Get(storage.LabelRestored) != ""
}

func (r *record) abandoned() bool {
	return r.class() == classFailed && operator.IsAbandoned(r.name, r.outcome.String(), r.cause())
}

func (r *record) services() iter.Seq[string] {
	return storage.SplitParticipants(r.participants)
}

// cause returns the explanation of why the transaction did not commit, or "" if there is none.
func (r *record) cause() string {
	cause := r.labels.Get(storage.LabelCause)
	switch {
	case r.class() == classCommitted: // A committed saga may still have the cause of a temporary failure.
		return ""
	case r.uncertain():
		return "it was undecided in the restored backup of " + r.labels.Get(storage.LabelRestored) +
			". What could still be undone was rolled back, but if it was committed after the backup, its work stands: " +
			"check the application's data"
	case cause == "" && r.outcome == protocol.StatusTimeoutRollbacked:
		return fmt.Sprintf("timeout: it was not committed within %v", time.Duration(r.timeout)*time.Millisecond)
	}
	return cause
}

// export converts the record to the API's type. It copies the strings, so that the result does not keep a whole block
// in memory.
func (r *record) export() operator.Finished {
	f := operator.Finished{
		XID: strings.Clone(r.xid), Status: r.outcome.String(), Uncertain: r.uncertain(),
		Application: strings.Clone(r.application), Group: strings.Clone(r.group), Name: strings.Clone(r.name),
		Key: strings.Clone(r.key()), Cause: strings.Clone(r.cause()), RetryOf: strings.Clone(r.labels.Get(storage.LabelRetryOf)),
		Began: utc(r.began), Ended: utc(r.ended), Services: []string{},
		FailedCall: operator.ParseFailedCall(r.labels.Get(storage.LabelFailedCall)),
	}
	if f.Application != "" {
		f.Services = append(f.Services, f.Application)
	}
	for service := range r.services() {
		f.Services = append(f.Services, strings.Clone(service))
	}
	return f
}

func utc(millis int64) time.Time { return time.UnixMilli(millis).UTC() }
