package xds_test

import (
	"context"
	"log"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/naming/xds"
)

func Example() {
	r, err := xds.New(xds.Config{Cluster: "outbound|8091||qiao.seata.svc.cluster.local"})
	if err != nil {
		log.Fatal(err)
	}
	defer r.Close() // Deferred calls run in reverse order, so the client is closed first.
	c, err := client.Open(context.Background(), client.Config{Resolver: r, ApplicationID: "order"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close(context.Background())
}
