// Package errdoc ends a message with a pointer to its entry in the error reference, such as
// " (see docs/errors.md#tmerrlockconflict)".
//
// A pointer is for the person who reads an error or a log. Code that stores an error's text or sends it to another
// process calls [Strip] first, because programs group and compare those texts.
package errdoc

import (
	"errors"
	"regexp"
	"strings"
)

// An Entry is the address of an entry in the error reference. A test in script/tidy checks that each one exists.
type Entry string

// The entries that messages point to.
const (
	LockConflict   Entry = "docs/errors.md#tmerrlockconflict"
	Deadlock       Entry = "docs/errors.md#tmerrdeadlock"
	Unavailable    Entry = "docs/errors.md#tmerrunavailable"
	TimedOut       Entry = "docs/errors.md#tmerrtimedout"
	BranchMismatch Entry = "docs/errors.md#tmerrmismatch"
	HiddenError    Entry = "docs/errors.md#tmerrhiddenerror"
	CannotValidate Entry = "docs/errors.md#tmerrcannotvalidate"
	RollbackOnly   Entry = "docs/errors.md#tmerrrollbackonly"
	RolledBack     Entry = "docs/errors.md#tmerrrolledback"
	OutcomeUnknown Entry = "docs/errors.md#tmerroutcomeunknown"
	Heuristic      Entry = "docs/errors.md#tmerrheuristic"
	Committed      Entry = "docs/errors.md#tmerrcommitted"
	RepeatedCall   Entry = "docs/errors.md#tmerrrepeatedcall"
	Refused        Entry = "docs/errors.md#tmerrrefused"

	LocalWrite        Entry = "docs/errors.md#datasourceerrlocalwrite"
	UnfencedWrite     Entry = "docs/errors.md#datasourceerrunfencedwrite"
	Unsupported       Entry = "docs/errors.md#datasourceerrunsupported"
	NoPrimaryKey      Entry = "docs/errors.md#datasourceerrnoprimarykey"
	PrimaryKeyChanged Entry = "docs/errors.md#datasourceerrprimarykeychanged"
	ContextMismatch   Entry = "docs/errors.md#datasourceerrmismatch"
	NoUndoTable       Entry = "docs/errors.md#datasourceerrnoundotable"
	RowsMoved         Entry = "docs/errors.md#datasourceerrrowsmoved"
	NotActive         Entry = "docs/errors.md#rmerrnotactive"

	NothingTookPart Entry = "docs/errors.md#nothing-took-part"
	LostContext     Entry = "docs/errors.md#request-without-context"
)

const page = "docs/errors.md"

// Hazard returns the entry of a kind of hazard (a sign that a transaction may not be
// atomic), such as "lost-xid".
func Hazard(kind string) Entry { return Entry(page + "#" + kind) }

// Text returns message with a pointer to the entry at its end, and with no other pointer.
func (e Entry) Text(message string) string { return Strip(message) + " (see " + string(e) + ")" }

// Wrap returns an error that matches the same targets as err, and whose message ends with the pointer, as in
// [Entry.Text].
func (e Entry) Wrap(err error) error {
	if joined, ok := err.(joinError); ok {
		return &pointedJoin{joined, e}
	}
	return &pointed{err, e}
}

var pointer = regexp.MustCompile(` \(see ` + regexp.QuoteMeta(page) + `#[a-z0-9-]+\)`)

// Strip removes all pointers from a message.
func Strip(message string) string {
	if !strings.Contains(message, page) {
		return message
	}
	return pointer.ReplaceAllString(message, "")
}

// A Table assigns entries to sentinel errors. An error may match several rows, so the most important row comes first.
type Table []struct {
	Sentinel error
	Entry    Entry
}

// Find returns the entry of the first row that err matches.
func (t Table) Find(err error) (Entry, bool) {
	for _, row := range t {
		if errors.Is(err, row.Sentinel) {
			return row.Entry, true
		}
	}
	return "", false
}

// Wrap adds the pointer of the first row that err matches. It returns err itself if err is nil, matches no row, or is
// one of the sentinels, which a program may compare with ==.
func (t Table) Wrap(err error) error {
	if err == nil {
		return nil
	}
	for _, row := range t {
		if err == row.Sentinel {
			return err
		}
	}
	if entry, ok := t.Find(err); ok {
		return entry.Wrap(err)
	}
	return err
}

// Bare returns the error to which a pointer was added, or err itself if it has no pointer.
func Bare(err error) error {
	switch err := err.(type) {
	case *pointed:
		return Bare(err.err)
	case *pointedJoin:
		return Bare(err.joinError)
	}
	return err
}

// pointed is an error with a pointer added to its message. It replaces the original error in the chain instead of
// adding a level, because programs may inspect the result of errors.Unwrap.
type pointed struct {
	err   error
	entry Entry
}

func (p *pointed) Error() string        { return p.entry.Text(p.err.Error()) }
func (p *pointed) Unwrap() error        { return errors.Unwrap(p.err) }
func (p *pointed) Is(target error) bool { return errors.Is(p.err, target) }
func (p *pointed) As(target any) bool   { return errors.As(p.err, target) }

// joinError is an error with several parts, such as the result of errors.Join.
type joinError interface {
	error
	Unwrap() []error
}

// pointedJoin is the equivalent of pointed for a joinError. Programs can still list its parts.
type pointedJoin struct {
	joinError
	entry Entry
}

func (p *pointedJoin) Error() string        { return p.entry.Text(p.joinError.Error()) }
func (p *pointedJoin) Is(target error) bool { return errors.Is(p.joinError, target) }
func (p *pointedJoin) As(target any) bool   { return errors.As(p.joinError, target) }
