package storage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
)

// This file has the binary encoding of a State, which is one global transaction with
// its branches, and of a Batch, which is one atomic change of a State. A note is a
// small key-value record that a Batch can also write. Labels are short name-value
// pairs that are stored with a transaction.

// ErrBadEncoding is returned for data that is not a valid encoding of a Batch or a State.
var ErrBadEncoding = errors.New("bad encoding")

// The version is the first byte of every encoded Batch and State. The encoder uses the lowest version that can
// represent the value. Only values with shared locks need a later version.
const (
	codecVersion       = 1
	sharedLocksVersion = 3 // data format 3: each branch ends with Branch.Shared
	lockGroupsVersion  = 4 // data format 4: Branch.Groups follows Branch.Shared
)

// versionOf returns the lowest version that can encode the branches.
func versionOf(branches []Branch) byte {
	version := byte(codecVersion)
	for i := range branches {
		if branches[i].Groups != "" {
			return lockGroupsVersion
		}
		if branches[i].Shared > 0 {
			version = sharedLocksVersion
		}
	}
	return version
}

// These flags, in the second byte of an encoded Batch, say which optional parts are present.
const (
	batchHasGlobal = 1 << iota
	batchUnlocksAll
	batchHasFinish
	batchHasBranches // Add, Change, Unlock or Remove follow
	batchResumes
	batchHasNote
)

// AppendBatch appends the binary encoding of b to dst. Numbers are encoded as varints, and strings are prefixed with
// their length. b must have at most one note: see [Batch.Parts].
func AppendBatch(dst []byte, b *Batch) []byte {
	var flags byte
	if b.Global != nil {
		flags |= batchHasGlobal
	}
	if b.UnlockAll {
		flags |= batchUnlocksAll
	}
	if b.Finish != nil {
		flags |= batchHasFinish
	}
	if len(b.Add)+len(b.Change)+len(b.Unlock)+len(b.Remove) > 0 {
		flags |= batchHasBranches
	}
	if b.Resume > 0 {
		flags |= batchResumes
	}
	if len(b.Notes) > 0 {
		flags |= batchHasNote
	}

	dst = append(dst, versionOf(b.Add), flags)
	dst = appendText(dst, b.XID)
	dst = binary.AppendUvarint(dst, b.Revision)
	dst = binary.AppendVarint(dst, b.At)
	if b.Global != nil {
		dst = appendGlobal(dst, b.Global)
	}
	if flags&batchHasBranches != 0 {
		dst = appendBranches(dst, b.Add)
		dst = appendChanges(dst, b.Change)
		dst = appendIDs(dst, b.Unlock)
		dst = appendIDs(dst, b.Remove)
	}
	if b.Finish != nil {
		dst = append(dst, byte(b.Finish.Outcome))
		dst = binary.AppendVarint(dst, b.Finish.ExpiresAt)
	}
	if b.Resume > 0 {
		dst = binary.AppendUvarint(dst, b.Resume)
	}
	for _, n := range b.Notes {
		dst = appendText(dst, n.Kind)
		dst = appendText(dst, n.Key)
		dst = appendText(dst, n.Value)
	}
	return dst
}

// DecodeBatch decodes a Batch that AppendBatch has encoded. data must hold exactly one Batch. The result shares no
// memory with data. An error wraps ErrBadEncoding.
func (t *Texts) DecodeBatch(data []byte) (*Batch, error) {
	d := decoder{data: data, texts: t}
	version := d.version()
	flags := d.byte()
	if flags >= batchHasNote<<1 { // batchHasNote is the highest known flag.
		d.fail("unknown flags")
	}
	b := &Batch{XID: d.string(), Revision: d.uvarint(), At: d.varint(), UnlockAll: flags&batchUnlocksAll != 0}
	if flags&batchHasGlobal != 0 {
		b.Global = new(Global)
		d.global(b.Global)
	}
	if flags&batchHasBranches != 0 {
		b.Add = d.branches(version)
		b.Change = d.changes()
		b.Unlock = d.ids()
		b.Remove = d.ids()
	}
	if flags&batchHasFinish != 0 {
		b.Finish = &Tombstone{Outcome: protocol.GlobalStatus(d.byte()), ExpiresAt: d.varint()}
	}
	if flags&batchResumes != 0 {
		b.Resume = d.uvarint()
		if b.Resume == 0 {
			d.fail("resumed at no revision")
		}
	}
	if flags&batchHasNote != 0 {
		b.Notes = []Note{{Kind: d.string(), Key: d.string(), Value: d.string()}}
	}
	d.checkVersion(version, b.Add)
	if err := d.end(); err != nil {
		return nil, fmt.Errorf("batch: %w", err)
	}
	return b, nil
}

// DecodeBatch is like [Texts.DecodeBatch], but does not intern strings. It suits callers that decode only a few
// Batches.
func DecodeBatch(data []byte) (*Batch, error) { return (*Texts)(nil).DecodeBatch(data) }

// AppendState appends the encoding of s to dst.
func AppendState(dst []byte, s *State) []byte {
	dst = append(dst, versionOf(s.Branches), byte(s.Outcome))
	dst = appendText(dst, s.XID)
	dst = binary.AppendUvarint(dst, s.Revision)
	dst = appendGlobal(dst, &s.Global)
	return appendBranches(dst, s.Branches)
}

// DecodeState decodes a State that AppendState has encoded. data must hold exactly one State. The result shares no
// memory with data. An error wraps ErrBadEncoding.
func (t *Texts) DecodeState(data []byte) (*State, error) {
	d := decoder{data: data, texts: t}
	version := d.version()
	s := &State{Outcome: protocol.GlobalStatus(d.byte()), XID: d.string(), Revision: d.uvarint()}
	d.global(&s.Global)
	s.Branches = d.branches(version)
	d.checkVersion(version, s.Branches)
	if err := d.end(); err != nil {
		return nil, fmt.Errorf("state: %w", err)
	}
	return s, nil
}

// DecodeState is like [Texts.DecodeState], but does not intern strings. It suits callers that decode only a few States.
func DecodeState(data []byte) (*State, error) { return (*Texts)(nil).DecodeState(data) }

func appendText(dst []byte, s string) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(s)))
	return append(dst, s...)
}

func appendGlobal(dst []byte, g *Global) []byte {
	dst = binary.AppendVarint(dst, g.ID)
	dst = append(dst, byte(g.Status))
	dst = appendText(dst, g.ApplicationID)
	dst = appendText(dst, g.Group)
	dst = appendName(dst, g)
	dst = binary.AppendVarint(dst, g.BeganAt)
	dst = binary.AppendVarint(dst, int64(g.TimeoutMillis))
	dst = binary.AppendVarint(dst, g.DueAt)
	dst = binary.AppendVarint(dst, int64(g.Attempts))
	return appendText(dst, g.Evidence)
}

func (d *decoder) global(g *Global) {
	g.ID = d.varint()
	g.Status = protocol.GlobalStatus(d.byte())
	g.ApplicationID = d.internedString()
	g.Group = d.internedString()
	d.nameAndLabels(g)
	g.BeganAt = d.varint()
	g.TimeoutMillis = d.int32()
	g.DueAt = d.varint()
	g.Attempts = d.int32()
	g.Evidence = d.string()
}

// appendName encodes a transaction's name and labels as one string, with labelsSeparator between them. The decoder
// splits at the last separator. So if the name itself contains the separator, a separator is appended even without
// labels. Otherwise a part of the name would be decoded as labels.
func appendName(dst []byte, g *Global) []byte {
	if g.Labels == "" && !strings.Contains(g.Name, labelsSeparator) {
		return appendText(dst, g.Name)
	}
	pairs := strings.TrimPrefix(string(g.Labels), labelsPrefix)
	dst = binary.AppendUvarint(dst, uint64(len(g.Name)+len(labelsSeparator)+len(pairs)))
	dst = append(dst, g.Name...)
	dst = append(dst, labelsSeparator...)
	return append(dst, pairs...)
}

// nameAndLabels decodes the string that appendName has written into g.Name and g.Labels.
func (d *decoder) nameAndLabels(g *Global) {
	name := d.rawString()
	if i := bytes.LastIndex(name, []byte(labelsSeparator)); i >= 0 {
		if pairs := name[i+len(labelsSeparator):]; len(pairs) > 0 {
			g.Labels = Labels(labelsPrefix + string(pairs))
		}
		name = name[:i]
	}
	g.Name = d.texts.intern(name)
}

func appendBranches(dst []byte, branches []Branch) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(branches)))
	version := versionOf(branches)
	for i := range branches {
		b := &branches[i]
		dst = binary.AppendVarint(dst, b.ID)
		dst = append(dst, byte(b.Type), byte(b.Status), boolByte(b.Locked))
		dst = appendText(dst, b.ResourceID)
		dst = appendText(dst, b.ClientID)
		dst = appendText(dst, b.LockKey)
		dst = appendText(dst, b.ApplicationData)
		dst = binary.AppendVarint(dst, b.RegisteredAt)
		dst = appendText(dst, b.RequestKey)
		if version >= sharedLocksVersion {
			dst = binary.AppendVarint(dst, int64(b.Shared))
		}
		if version >= lockGroupsVersion {
			dst = appendText(dst, string(b.Groups))
		}
	}
	return dst
}

// These are the minimum encoded sizes of list elements. The decoder uses them to reject a list that cannot fit into the
// remaining data, before it allocates memory for the list.
const (
	minBranchBytes = 10
	minChangeBytes = 3
)

func (d *decoder) branches(version byte) []Branch {
	n := d.listLength(minBranchBytes)
	if n == 0 {
		return nil
	}
	branches := make([]Branch, n)
	for i := range branches {
		b := &branches[i]
		b.ID = d.varint()
		b.Type = protocol.BranchType(d.byte())
		b.Status = protocol.BranchStatus(d.byte())
		b.Locked = d.bool()
		b.ResourceID = d.internedString()
		b.ClientID = d.internedString()
		b.LockKey = d.string()
		b.ApplicationData = d.string()
		b.RegisteredAt = d.varint()
		b.RequestKey = d.string()
		if version >= sharedLocksVersion {
			b.Shared = int(d.int32())
		}
		if version >= lockGroupsVersion {
			b.Groups = protocol.LockGroups(d.string())
		}
	}
	return branches
}

func appendChanges(dst []byte, changes []BranchChange) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(changes)))
	for i := range changes {
		c := &changes[i]
		dst = binary.AppendVarint(dst, c.ID)
		dst = append(dst, byte(c.Status), boolByte(c.ApplicationData != nil))
		if c.ApplicationData != nil {
			dst = appendText(dst, *c.ApplicationData)
		}
	}
	return dst
}

func (d *decoder) changes() []BranchChange {
	n := d.listLength(minChangeBytes)
	if n == 0 {
		return nil
	}
	changes := make([]BranchChange, n)
	for i := range changes {
		c := &changes[i]
		c.ID = d.varint()
		c.Status = protocol.BranchStatus(d.byte())
		if d.bool() {
			data := d.string()
			c.ApplicationData = &data
		}
	}
	return changes
}

func appendIDs(dst []byte, ids []int64) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(ids)))
	for _, id := range ids {
		dst = binary.AppendVarint(dst, id)
	}
	return dst
}

func (d *decoder) ids() []int64 {
	n := d.listLength(1)
	if n == 0 {
		return nil
	}
	ids := make([]int64, n)
	for i := range ids {
		ids[i] = d.varint()
	}
	return ids
}

func boolByte(b bool) byte {
	if b {
		return 1
	}
	return 0
}
