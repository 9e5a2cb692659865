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

// record is one finished transaction. Times are milliseconds since the Unix epoch.
type record struct {
	began, ended, timeout         int64
	outcome                       protocol.GlobalStatus
	xid, application, group, name string
	labels                        storage.Labels
	// participants are those of storage.State.Participants.
	participants string
}

// maxText bounds the names in a record.
const maxText = 1024

func clip(text string) string {
	if len(text) <= maxText {
		return text
	}
	return protocol.Truncate(text, maxText)
}

// recordOf describes the transaction that b finishes.
func recordOf(before *storage.State, b *storage.Batch) record {
	s := withRemoved(before, b)
	g := &s.Global
	if before.Global.Status == protocol.StatusBegin { // it ends with its decision
		g.Labels = g.Labels.WithResources(s.Branches)
	}
	for _, name := range [...]string{storage.LabelCalls, storage.LabelOffenders} { // the timeline has them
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

// The classes of blocks.
const (
	committed = iota
	failed
	classes
)

// loose is the class of the blocks with fragments that are apart from their records. They are deleted like failures.
const loose = classes

func (r *record) class() int {
	if r.outcome == protocol.StatusCommitted {
		return committed
	}
	return failed
}

// appendTo encodes the record. What rarely differs between records is adjacent, which compresses best.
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

// reader decodes numbers and texts. The texts share one copy of raw.
type reader struct {
	raw   []byte
	texts string
	at    int
	valid bool
}

func newReader(raw []byte) *reader { return &reader{raw: raw, texts: string(raw), valid: true} }

func (in *reader) more() bool { return in.valid && in.at < len(in.raw) }

func (in *reader) number() int64 {
	n, size := binary.Varint(in.raw[in.at:])
	in.at, in.valid = in.at+max(size, 0), in.valid && size > 0
	return n
}

func (in *reader) text() string {
	n := in.number()
	if in.valid = in.valid && n >= 0 && n <= int64(len(in.raw)-in.at); !in.valid {
		return ""
	}
	in.at += int(n)
	return in.texts[in.at-int(n) : in.at]
}

// eachRecord decodes records, and reports whether all of raw was valid.
func eachRecord(raw []byte, f func(*record)) (valid bool) {
	in := newReader(raw)
	var r record
	for in.more() {
		duration := in.number()
		r.ended, r.timeout, r.outcome = in.number(), in.number(), protocol.GlobalStatus(in.number())
		r.application, r.group, r.name, r.participants, r.xid = in.text(), in.text(), in.text(), in.text(), in.text()
		if r.began, r.labels = r.ended-duration, storage.Labels(in.text()); in.valid {
			f(&r)
		}
	}
	return in.valid
}

func (r *record) key() string { return r.labels.Get(storage.LabelKey) }

func (r *record) uncertain() bool {
	return r.class() == failed && r.labels.Get(storage.LabelRestored) != ""
}

func (r *record) abandoned() bool {
	return r.class() == failed && operator.IsAbandoned(r.name, r.outcome.String(), r.cause())
}

func (r *record) services() iter.Seq[string] {
	return storage.SplitParticipants(r.participants)
}

func (r *record) cause() string {
	cause := r.labels.Get(storage.LabelCause)
	switch {
	case r.class() == committed: // a saga may have failed for a while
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

// export copies the texts, so that the result does not keep a whole block in memory.
func (r *record) export() operator.Finished {
	f := operator.Finished{
		XID: strings.Clone(r.xid), Status: r.outcome.String(), Uncertain: r.uncertain(),
		Application: strings.Clone(r.application), Group: strings.Clone(r.group), Name: strings.Clone(r.name),
		Key: strings.Clone(r.key()), Cause: strings.Clone(r.cause()), RetryOf: strings.Clone(r.labels.Get(storage.LabelRetryOf)),
		Began: utc(r.began), Ended: utc(r.ended), Services: []string{},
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
