package sentinel_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"testing"

	"github.com/alibaba/sentinel-golang/core/flow"
	"github.com/alibaba/sentinel-golang/core/isolation"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/naming/nacos"
	"github.com/qiao-tx/qiao/client/sentinel"
	"github.com/qiao-tx/qiao/tm"
)

// This example loads rules that are defined in the program.
func ExampleGuard_Load() {
	ctx := context.Background()
	guard := &sentinel.Guard{}
	err := guard.Load(sentinel.Rules{
		Flow:      []flow.Rule{{Resource: "place-order", Threshold: 100}},     // begin in a second
		Isolation: []isolation.Rule{{Resource: "place-order", Threshold: 20}}, // are open at a time
	})
	if err != nil {
		log.Fatal(err)
	}
	c, err := client.Open(ctx, client.Config{
		Addresses: []string{"127.0.0.1:8091"}, ApplicationID: "orders", TM: tm.Config{Guard: guard},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close(ctx)
	err = c.TM().Run(ctx, tm.Options{Name: "place-order"}, func(ctx context.Context) error { return nil })
	if errors.Is(err, tm.ErrProtected) {
		fmt.Println("try again later:", err)
	}
}

// This example reads the rules from Nacos, where they may change while the program runs.
func ExampleGuard_Follow() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	guard := &sentinel.Guard{}
	rules, err := nacos.New(nacos.Config{Servers: []string{"nacos:8848"}, Group: "SENTINEL_GROUP"})
	if err != nil {
		log.Fatal(err)
	}
	defer rules.Close()
	follower := guard.Follow(sentinel.Documents{
		Flow:           rules.Centre("order-flow-rules"),
		CircuitBreaker: rules.Centre("order-circuitbreaker-rules"),
	})
	if err := follower.Start(ctx); err != nil {
		log.Fatal(err)
	}
	go follower.Run(ctx)
}

// The code fragments in the section "Flow control" of docs/monitoring.md must match the examples in this file.
func TestThePageShowsTheExamples(t *testing.T) {
	withoutIndent := func(text string) string {
		lines := strings.Split(text, "\n")
		for i, line := range lines {
			lines[i] = strings.TrimSpace(line)
		}
		return strings.Join(lines, "\n")
	}
	page, err := os.ReadFile("../../docs/monitoring.md")
	require.NoError(t, err)
	_, section, found := strings.Cut(string(page), "\n## Flow control\n")
	require.True(t, found)
	section, _, _ = strings.Cut(section, "\n## ")
	source, err := os.ReadFile("example_test.go")
	require.NoError(t, err)
	fragments := strings.Split(section, "```go\n")[1:]
	require.Len(t, fragments, 2)
	for _, fragment := range fragments {
		fragment, _, _ = strings.Cut(fragment, "```")
		assert.Contains(t, withoutIndent(string(source)), withoutIndent(fragment))
	}
}
