// Package overgrpc implements the shop's service.Transport over gRPC, with the calls of proto/shop.proto.
package overgrpc

import (
	"context"
	"errors"
	"net"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/client/carry"
	qiaogrpc "github.com/qiao-tx/qiao/client/grpc"
	"github.com/qiao-tx/qiao/samples/shop/overgrpc/shoppb"
	"github.com/qiao-tx/qiao/samples/shop/service"
)

// callTimeout is the timeout of each call. A whole order may take 10 s.
const callTimeout = 3 * time.Second

// Transport carries calls over gRPC. It is a service.Transport.
type Transport struct{}

// Serve implements service.Transport.
func (Transport) Serve(ctx context.Context, _ *qiao.App, address string, own service.Calls) error {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	// These options let the handlers take part in the caller's transaction.
	s := grpc.NewServer(qiaogrpc.ServerOptions(carry.Policy{})...)
	if own.Take != nil {
		shoppb.RegisterStockServer(s, &stockServer{take: own.Take, putBack: own.PutBack})
	}
	if own.Debit != nil {
		shoppb.RegisterAccountServer(s, &accountServer{debit: own.Debit, refund: own.Refund})
	}
	if own.Award != nil {
		shoppb.RegisterPointsServer(s, &pointsServer{award: own.Award, revoke: own.Revoke})
	}
	stop := context.AfterFunc(ctx, s.GracefulStop)
	defer stop()
	err = s.Serve(listener)
	if errors.Is(err, grpc.ErrServerStopped) { // ctx ended before the server had started
		return nil
	}
	return err
}

// Dial implements service.Transport.
func (Transport) Dial(_ context.Context, _ *qiao.App, to service.Addresses) (service.Calls, func() error, error) {
	// Qiao's dial options send the global transaction along with each call. WaitForReady makes a call wait for a
	// service that is restarting, until the call's deadline.
	options := append(qiaogrpc.DialOptions(), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.WaitForReady(true)))
	var conns [3]*grpc.ClientConn
	closeAll := func() error {
		var errs []error
		for _, conn := range conns {
			if conn != nil {
				errs = append(errs, conn.Close())
			}
		}
		return errors.Join(errs...)
	}
	for i, address := range []string{to.Stock, to.Account, to.Points} {
		var err error
		conns[i], err = grpc.NewClient(address, options...)
		if err != nil {
			return service.Calls{}, closeAll, errors.Join(err, closeAll())
		}
	}

	stock := shoppb.NewStockClient(conns[0])
	account := shoppb.NewAccountClient(conns[1])
	points := shoppb.NewPointsClient(conns[2])
	return service.Calls{
		Take: clientCall(stock.Take, takingMessage), PutBack: clientCall(stock.PutBack, takingMessage),
		Debit: clientCall(account.Debit, debitingMessage), Refund: clientCall(account.Refund, debitingMessage),
		Award: clientCall(points.Award, awardingMessage), Revoke: clientCall(points.Revoke, awardingMessage),
	}, closeAll, nil
}

func takingMessage(t service.Taking) *shoppb.Taking {
	return &shoppb.Taking{Order: t.Order, Item: t.Item, Quantity: t.Quantity}
}

func debitingMessage(d service.Debit) *shoppb.Debiting {
	return &shoppb.Debiting{Order: d.Order, Customer: d.Customer, Amount: d.Amount}
}

func awardingMessage(a service.Award) *shoppb.Awarding {
	return &shoppb.Awarding{Order: a.Order, Customer: a.Customer, Points: a.Points}
}

// clientCall adapts a method of a gRPC client stub to a function of service.Calls. toMessage converts the argument to
// its protobuf message.
func clientCall[T, M any](method func(context.Context, *M, ...grpc.CallOption) (*shoppb.Done, error), toMessage func(T) *M) func(context.Context, T) error {
	return func(ctx context.Context, argument T) error {
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		_, err := method(ctx, toMessage(argument))
		return fromStatus(err)
	}
}

// The servers below embed the Unsafe…Server interfaces of protoc-gen-go-grpc instead of the Unimplemented…Server
// structs. Clients and servers are built together, so a missing method of shop.proto should be a compile error here,
// and not a runtime error at a caller.

type stockServer struct {
	shoppb.UnsafeStockServer
	take, putBack func(context.Context, service.Taking) error
}

func (s *stockServer) Take(ctx context.Context, t *shoppb.Taking) (*shoppb.Done, error) {
	return handleCall(ctx, s.take, service.Taking{Order: t.Order, Item: t.Item, Quantity: t.Quantity})
}

func (s *stockServer) PutBack(ctx context.Context, t *shoppb.Taking) (*shoppb.Done, error) {
	return handleCall(ctx, s.putBack, service.Taking{Order: t.Order, Item: t.Item, Quantity: t.Quantity})
}

type accountServer struct {
	shoppb.UnsafeAccountServer
	debit, refund func(context.Context, service.Debit) error
}

func (s *accountServer) Debit(ctx context.Context, d *shoppb.Debiting) (*shoppb.Done, error) {
	return handleCall(ctx, s.debit, service.Debit{Order: d.Order, Customer: d.Customer, Amount: d.Amount})
}

func (s *accountServer) Refund(ctx context.Context, d *shoppb.Debiting) (*shoppb.Done, error) {
	return handleCall(ctx, s.refund, service.Debit{Order: d.Order, Customer: d.Customer, Amount: d.Amount})
}

type pointsServer struct {
	shoppb.UnsafePointsServer
	award, revoke func(context.Context, service.Award) error
}

func (s *pointsServer) Award(ctx context.Context, a *shoppb.Awarding) (*shoppb.Done, error) {
	return handleCall(ctx, s.award, service.Award{Order: a.Order, Customer: a.Customer, Points: a.Points})
}

func (s *pointsServer) Revoke(ctx context.Context, a *shoppb.Awarding) (*shoppb.Done, error) {
	return handleCall(ctx, s.revoke, service.Award{Order: a.Order, Customer: a.Customer, Points: a.Points})
}

// handleCall calls do, and converts its error to a gRPC status. do is nil for a compensation such as PutBack, unless the
// mode is saga.
func handleCall[T any](ctx context.Context, do func(context.Context, T) error, argument T) (*shoppb.Done, error) {
	if do == nil {
		return nil, status.Error(codes.Unimplemented, "only in mode saga")
	}
	return &shoppb.Done{}, toStatus(do(ctx, argument))
}

// toStatus converts an error to a gRPC status. A refusal becomes FailedPrecondition, and any other error becomes
// Internal.
func toStatus(err error) error {
	if err == nil {
		return nil
	}
	if refusal := service.RefusalIn(err); refusal != nil {
		return status.Error(codes.FailedPrecondition, refusal.Error())
	}
	return status.Error(codes.Internal, err.Error())
}

// fromStatus converts a status from toStatus back to the refusal that it carries. Other errors are returned unchanged.
func fromStatus(err error) error {
	if s := status.Convert(err); s.Code() == codes.FailedPrecondition {
		if refusal := service.Refusal(s.Message()); refusal != nil {
			return refusal
		}
	}
	return err
}
