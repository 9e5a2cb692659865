// Package shop stands in for the generated packages stockpb and orderpb of the manual's Dubbo example. Its messages are
// in Hessian2, which both protocols can carry.
package shop

import (
	"context"
	"time"

	"dubbo.apache.org/dubbo-go/v3/client"
	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/server"
	hessian "github.com/apache/dubbo-go-hessian2"
)

// Protocol is the protocol of the clients: "dubbo" or "tri".
var Protocol string

type (
	TakeRequest struct {
		Item  string
		Count int32
	}
	TakeReply    struct{}
	PlaceRequest struct{ Number, Item string }
	PlaceReply   struct{}
)

func (*TakeRequest) JavaClassName() string  { return "shop.TakeRequest" }
func (*TakeReply) JavaClassName() string    { return "shop.TakeReply" }
func (*PlaceRequest) JavaClassName() string { return "shop.PlaceRequest" }
func (*PlaceReply) JavaClassName() string   { return "shop.PlaceReply" }

func init() {
	hessian.RegisterPOJOs(&TakeRequest{}, &TakeReply{}, &PlaceRequest{}, &PlaceReply{})
}

// Client calls the stock service or the order service.
type Client struct{ conn *client.Connection }

func NewStockService(cli *client.Client) (*Client, error) { return dial(cli, "shop.Stock") }
func NewOrderService(cli *client.Client) (*Client, error) { return dial(cli, "shop.Orders") }

func dial(cli *client.Client, name string) (*Client, error) {
	conn, err := cli.NewService(&Client{}, client.WithInterface(name), client.WithProtocol(Protocol),
		client.WithSerialization(constant.Hessian2Serialization))
	return &Client{conn}, err
}

func (c *Client) Take(ctx context.Context, req *TakeRequest) (*TakeReply, error) {
	return call[TakeReply](ctx, c, "Take", req)
}

func (c *Client) Place(ctx context.Context, req *PlaceRequest) (*PlaceReply, error) {
	return call[PlaceReply](ctx, c, "Place", req)
}

func call[Reply any](ctx context.Context, c *Client, method string, req any) (*Reply, error) {
	reply := new(Reply)
	return reply, c.conn.CallUnary(ctx, []any{req}, reply, method, client.WithCallRequestTimeout(time.Minute))
}

func RegisterStockServiceHandler(srv *server.Server, handler any) error {
	return register(srv, "shop.Stock", handler)
}

func RegisterOrderServiceHandler(srv *server.Server, handler any) error {
	return register(srv, "shop.Orders", handler)
}

func register(srv *server.Server, name string, handler any) error {
	return srv.RegisterService(handler, server.WithInterface(name), server.WithSerialization(constant.Hessian2Serialization))
}
