package zookeeper_test

import (
	"context"
	"log"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/naming/zookeeper"
)

func ExampleRegistry_Centre() {
	ctx := context.Background()
	r, err := zookeeper.New(zookeeper.Config{Servers: []string{"zk1:2181", "zk2:2181"}})
	if err != nil {
		log.Fatal(err)
	}
	defer r.Close() // Deferred calls run in reverse order, so the client is closed first.
	// The centre maps the group to a cluster, whose nodes are in the registry.
	cfg, err := client.FromCentre(ctx, r.Centre(""), client.Config{ApplicationID: "order", Group: "order_group", Resolver: r})
	if err != nil {
		log.Fatal(err)
	}
	c, err := client.Open(ctx, cfg)
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close(ctx)
}
