package ext

import (
	"errors"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
)

// Failure is on any answer whose result code is Failed.
type Failure struct {
	// Why the transaction refused a registration or a decision: `max-branches` if it takes no further branch, or
	// `refused` if Seata's exception code is all there is to say. Treat other codes as `refused`. Older nodes send no
	// code; their message for the first contains "as many as max-branches allows".
	Code Code `head:"qiao-code"`
	// The store has failed. After `unwritten` nothing was done. After `unknown`, or any other value, the request may have
	// been carried out: repeat a registration only with its `qiao-request`.
	Store string `head:"qiao-store"`
	// The node is overloaded, and nothing was done. Wait at least so long before you ask again.
	Busy Millis `head:"qiao-busy"`
	// The node is shutting down. Begin transactions elsewhere, or after it has returned.
	Leaving bool `head:"qiao-leaving"`
	// Between nodes: another one may lead now. The values are those of `qiao-store`.
	Again string `head:"qiao-again"`
	// Between nodes: a repetition of this request over HTTP would be refused too.
	Final bool `head:"qiao-refused"`
}

// Head encodes e.
func (e Failure) Head() Head {
	return put(nil, protocol.HeadCode, string(e.Code), protocol.HeadStore, e.Store, protocol.HeadBusy, e.Busy.text(),
		protocol.HeadLeaving, flagText(e.Leaving), protocol.HeadAgain, e.Again, protocol.HeadRefused, flagText(e.Final))
}

// ParseFailure decodes h.
func ParseFailure(h Head) Failure {
	return Failure{
		Code(h[protocol.HeadCode]), h[protocol.HeadStore], parseMillis(h[protocol.HeadBusy]),
		h[protocol.HeadLeaving] != "", h[protocol.HeadAgain], h[protocol.HeadRefused] != "",
	}
}

// Code tells apart refusals that share one of Seata's exception codes.
type Code string

// The codes.
const (
	CodeRefused     Code = "refused"
	CodeMaxBranches Code = "max-branches"
)

type codedError struct {
	error
	code Code
}

func (e codedError) Unwrap() error { return e.error }

// Wrap returns err with the code, for CodeOf.
func (c Code) Wrap(err error) error {
	if c == "" {
		return err
	}
	return codedError{err, c}
}

// CodeOf returns the code of a request's error, if any. Without one it goes by the words of older nodes.
func CodeOf(err error) Code {
	if e, ok := errors.AsType[codedError](err); ok {
		return e.code
	}
	if err != nil && strings.Contains(err.Error(), "as many as max-branches allows") {
		return CodeMaxBranches
	}
	return ""
}
