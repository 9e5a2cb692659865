package nacos_test

import (
	"context"
	"log"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/nacos"
)

func Example() {
	r, err := nacos.New(nacos.Config{Servers: []string{"nacos.internal:8848"}, Username: "seata", Password: "secret"})
	if err != nil {
		log.Fatal(err)
	}
	defer r.Close() // Close the registry after the client.
	c, err := client.Open(context.Background(), client.Config{
		// Remember caches the nodes in a file, so that the service can start while Nacos is down.
		Resolver:      naming.Remember(r, "/var/lib/order/coordinators"),
		ApplicationID: "order",
	})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close(context.Background())
}
