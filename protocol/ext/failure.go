package ext

import (
	"errors"

	"github.com/qiao-tx/qiao/protocol"
)

// Failure may be sent with any response whose result code is Failed. It gives the reason in a form that programs can
// act on.
type Failure struct {
	// The reason why the transaction refused a registration or a decision. `max-branches` means that it accepts no more
	// branches. `refused` means that there is no detail beyond Seata's exception code. Treat unknown codes as
	// `refused`.
	Code Code `head:"qiao-code"`
	// The store has failed. `unwritten` means that the request had no effect. `unknown`, or any other value, means that
	// the request may have been carried out. In that case, retry a registration only with its original `qiao-request`.
	Store string `head:"qiao-store"`
	// The node is overloaded, and the request had no effect. Wait at least this long before you retry.
	Busy Millis `head:"qiao-busy"`
	// The node is shutting down, and the request had no effect. Send it and new transactions to another node, or wait until this node is back.
	Leaving bool `head:"qiao-leaving"`
	// Used only between nodes: another node may be the leader now. The values are the same as for `qiao-store`.
	Again string `head:"qiao-again"`
	// Used only between nodes: the refusal of this HTTP request is permanent, so a retry would also be refused.
	Final bool `head:"qiao-refused"`
}

// Head encodes e.
func (e Failure) Head() Head {
	return putNonEmpty(nil,
		protocol.HeadCode, string(e.Code),
		protocol.HeadStore, e.Store,
		protocol.HeadBusy, e.Busy.text(),
		protocol.HeadLeaving, flagText(e.Leaving),
		protocol.HeadAgain, e.Again,
		protocol.HeadRefused, flagText(e.Final))
}

// ParseFailure decodes h.
func ParseFailure(h Head) Failure {
	return Failure{
		Code:    Code(h[protocol.HeadCode]),
		Store:   h[protocol.HeadStore],
		Busy:    parseMillis(h[protocol.HeadBusy]),
		Leaving: h[protocol.HeadLeaving] != "",
		Again:   h[protocol.HeadAgain],
		Final:   h[protocol.HeadRefused] != "",
	}
}

// Code distinguishes refusals that have the same Seata exception code.
type Code string

// The values of Code. See Failure.Code for their meaning.
const (
	CodeRefused     Code = "refused"
	CodeMaxBranches Code = "max-branches"
)

type codedError struct {
	error
	code Code
}

func (e codedError) Unwrap() error { return e.error }

// Wrap attaches the code to err, so that CodeOf can retrieve it.
func (c Code) Wrap(err error) error {
	if c == "" {
		return err
	}
	return codedError{err, c}
}

// CodeOf returns the code attached to a request's error, or "" if there is none.
func CodeOf(err error) Code {
	if e, ok := errors.AsType[codedError](err); ok {
		return e.code
	}
	return ""
}
