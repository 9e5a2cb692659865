package grpc

import (
	"context"
	"errors"
	"io"

	gogrpc "google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/qiao-tx/qiao/client/carry"
)

// clientStream takes the provisional receipt with the first message, and the final one at the end.
type clientStream struct {
	gogrpc.ClientStream
	call *carry.Outgoing
	// callerErr is the Err method of the caller's context.
	callerErr func() error
	// single says that the reply is one message.
	single       bool
	begun, ended bool
}

func (s *clientStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if s.ended || s.begun && err == nil {
		return err
	}
	begun := s.begun
	s.begun, s.ended = true, err != nil || s.single
	if err != nil && !errors.Is(err, io.EOF) {
		if begun && errors.Is(s.callerErr(), context.Canceled) { // the caller has all that it wants
			return err
		}
		return s.call.Done(err, s.Trailer())
	}
	header, _ := s.Header()
	var trailer metadata.MD
	if s.ended {
		trailer = s.Trailer()
	}
	if refused := s.call.Done(nil, header, trailer); refused != nil {
		s.ended = true
		return refused
	}
	return err
}

// serverStream has the handler's context, and adds a provisional receipt to headers that leave anyway. Headers that
// were sent only for the receipt would keep gRPC from retrying the call.
type serverStream struct {
	gogrpc.ServerStream
	context func() context.Context
	begin   func()
}

func (s serverStream) Context() context.Context { return s.context() }

func (s serverStream) SendHeader(md metadata.MD) error {
	s.begin()
	return s.ServerStream.SendHeader(md)
}

func (s serverStream) SendMsg(m any) error {
	s.begin()
	return s.ServerStream.SendMsg(m)
}
