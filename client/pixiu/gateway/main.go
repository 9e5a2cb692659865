// Command gateway is Pixiu with the filter dgp.filter.http.qiao.
//
// Use it as a starting point for your own build of Pixiu. See docs/gateways.md.
package main

import (
	"context"
	"log"
	"os"
	"strings"

	"github.com/apache/dubbo-go-pixiu/pkg/cmd"
	_ "github.com/apache/dubbo-go-pixiu/pkg/pluginregistry" // Pixiu's own filters
	"github.com/spf13/cobra"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/pixiu"
)

func main() {
	ctx := context.Background()
	c, err := client.Open(ctx, client.Config{
		Addresses: strings.Split(os.Getenv("COORDINATORS"), ","), ApplicationID: "gateway",
		DoNotWait: true, // Start even if no coordinator is reachable.
	})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close(ctx)
	pixiu.Register(c.TM())
	root := &cobra.Command{Use: "gateway"}
	root.AddCommand(cmd.GatewayCmd)
	if err := root.Execute(); err != nil {
		log.Fatal(err)
	}
}
