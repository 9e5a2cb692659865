package connect

import (
	"context"
	"errors"
	"io"
	nethttp "net/http"

	goconnect "connectrpc.com/connect"

	"github.com/qiao-tx/qiao/client/carry"
)

// clientStream takes the provisional receipt with the first message, and the final one at the end.
type clientStream struct {
	goconnect.StreamingClientConn
	// write writes the transaction again before the headers leave: the caller's are added after the interceptors have run.
	write func()
	call  *carry.Outgoing
	// callerErr is the Err method of the caller's context.
	callerErr    func() error
	begun, ended bool
}

func (s *clientStream) Send(message any) error {
	s.write()
	return s.StreamingClientConn.Send(message)
}

func (s *clientStream) CloseRequest() error {
	s.write()
	return s.StreamingClientConn.CloseRequest()
}

func (s *clientStream) Receive(message any) error {
	err := s.StreamingClientConn.Receive(message)
	if s.ended || s.begun && err == nil {
		return err
	}
	begun := s.begun
	s.begun, s.ended = true, err != nil
	if err != nil && !errors.Is(err, io.EOF) {
		if begun && errors.Is(s.callerErr(), context.Canceled) { // the caller has all that it wants
			return err
		}
		return s.call.Done(err, metadata(err))
	}
	var trailer nethttp.Header
	if s.ended {
		trailer = s.ResponseTrailer()
	}
	// The application may be reading the headers.
	if refused := s.call.Done(nil, s.ResponseHeader().Clone(), trailer); refused != nil {
		s.ended = true
		return refused
	}
	return err
}

// handlerStream adds a provisional receipt to the headers before they leave.
type handlerStream struct {
	goconnect.StreamingHandlerConn
	begin func()
}

func (s handlerStream) Send(message any) error {
	s.begin()
	return s.StreamingHandlerConn.Send(message)
}
