package connect

import (
	"context"
	"errors"
	"io"
	nethttp "net/http"

	goconnect "connectrpc.com/connect"

	"github.com/qiao-tx/qiao/client/carry"
)

// clientStream wraps a client's stream to collect the receipt, which lists the called service's work. It takes a
// provisional receipt from the headers when the first message arrives, and the final receipt from the trailers when the
// stream ends.
type clientStream struct {
	goconnect.StreamingClientConn
	// writeHeaders sets the transaction headers once more, just before the headers are sent. This is needed because the
	// application adds its own headers after the interceptors have run.
	writeHeaders func()
	call         *carry.Outgoing
	// callerErr is the Err method of the caller's context.
	callerErr func() error
	// begun is true once Receive has returned for the first time. ended is true once the call's outcome is final.
	begun, ended bool
}

func (s *clientStream) Send(message any) error {
	s.writeHeaders()
	return s.StreamingClientConn.Send(message)
}

func (s *clientStream) CloseRequest() error {
	s.writeHeaders()
	return s.StreamingClientConn.CloseRequest()
}

func (s *clientStream) Receive(message any) error {
	err := s.StreamingClientConn.Receive(message)
	if s.ended {
		return err
	}
	if s.begun && err == nil { // Only the first message and the end of the stream bring a receipt.
		return nil
	}

	hadBegun := s.begun
	s.begun = true
	s.ended = err != nil
	if err != nil && !errors.Is(err, io.EOF) {
		if hadBegun && errors.Is(s.callerErr(), context.Canceled) {
			// The caller has cancelled because it needs no more messages. That does not fail the call.
			return err
		}
		return s.call.Done(err, errorMetadata(err))
	}
	var trailer nethttp.Header
	if s.ended {
		trailer = s.ResponseTrailer()
	}
	// Clone the headers, because Done modifies them while the application may be reading them.
	if doneErr := s.call.Done(nil, s.ResponseHeader().Clone(), trailer); doneErr != nil {
		s.ended = true
		return doneErr
	}
	return err
}

// handlerStream wraps a handler's stream, and adds a provisional receipt to the response headers before the first
// message is sent.
type handlerStream struct {
	goconnect.StreamingHandlerConn
	beginReply func()
}

func (s handlerStream) Send(message any) error {
	s.beginReply()
	return s.StreamingHandlerConn.Send(message)
}
