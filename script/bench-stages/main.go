// Command bench-stages measures the CPU time that a transaction costs in each serial stage of the leader of a
// three-node cluster. A serial stage is a goroutine or lock that every transaction passes through, so more CPUs do not
// speed it up.
//
// Run it on Linux, in the root of the repository. docs/capacity.md explains the figures.
//
//	go run ./script/bench-stages
//	go run ./script/bench-stages -reserve=false -profiles profiles   # as Seata's clients; keep the profiles
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"maps"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/cmd/qiao/load"
)

// result holds the measurements of one run. The values in its maps are averages per committed transaction.
type result struct {
	Committed uint64             `json:"committed"`
	Micros    map[string]float64 `json:"cpu_microseconds"`
	Bytes     map[string]float64 `json:"bytes"`
}

func main() {
	if len(os.Args) > 1 && os.Args[1] == nodeCommand {
		log.Fatal(serveNode(os.Args[2:]))
	}
	o := load.Options{Mode: load.AT, Branches: 2}
	flag.IntVar(&o.Concurrency, "concurrency", 4096, "callers, each with one transaction at a time")
	flag.IntVar(&o.Connections, "connections", 16, "connections that the callers share")
	flag.DurationVar(&o.Duration, "duration", 10*time.Second, "how long the load lasts")
	flag.BoolVar(&o.Reserve, "reserve", true, "reserve each row before its branch is registered, as the Go SDK does")
	profiles := flag.String("profiles", "", "keep the leader's CPU, mutex and block profiles in this `directory`")
	asJSON := flag.Bool("json", false, "print JSON")
	flag.Usage = func() {
		fmt.Fprintln(os.Stderr, "Measures a leader's serial stages. Example: go run ./script/bench-stages -duration 30s")
		flag.PrintDefaults()
	}
	flag.Parse()
	r, err := measure(o, *profiles)
	if err != nil {
		log.Fatal(err)
	}
	if *asJSON {
		_ = json.NewEncoder(os.Stdout).Encode(r)
		return
	}
	fmt.Printf("Per transaction, of %d:\n", r.Committed)
	for _, name := range slices.Sorted(maps.Keys(r.Micros)) {
		fmt.Printf("%7.1f µs     %s\n", r.Micros[name], name)
	}
	for _, name := range slices.Sorted(maps.Keys(r.Bytes)) {
		fmt.Printf("%7.0f bytes  %s\n", r.Bytes[name], name)
	}
}

// measure starts a cluster, puts its leader under load, and returns the costs per transaction. If profileDir is not
// empty, the leader's profiles are kept there.
func measure(o load.Options, profileDir string) (*result, error) {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt)
	defer cancel()
	dir, err := os.MkdirTemp("", "bench-stages")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	if profileDir == "" {
		profileDir = dir
	}
	nodes, err := startCluster(dir, profileDir)
	for _, n := range nodes {
		defer n.stop()
	}
	if err != nil {
		return nil, err
	}
	leaderIndex, err := findLeader(ctx, nodes)
	if err != nil {
		return nil, err
	}

	leader := nodes[leaderIndex]
	follower := nodes[(leaderIndex+1)%len(nodes)]
	before, err := ioCounters(leader, follower)
	if err != nil {
		return nil, err
	}
	if err := leader.toggleProfiles(); err != nil {
		return nil, err
	}

	o.Target = leader.address
	report, err := load.Run(ctx, o, func(p load.Progress) { log.Printf("%d committed, %d errors", p.Committed, p.Errors) })
	if err != nil {
		return nil, err
	}

	r := &result{Committed: report.Committed}
	r.Bytes, err = ioCounters(leader, follower)
	if err != nil {
		return nil, err
	}
	for name, n := range r.Bytes {
		r.Bytes[name] = (n - before[name]) / float64(r.Committed)
	}
	if err := leader.toggleProfiles(); err != nil {
		return nil, err
	}
	r.Micros, err = stageTimes(ctx, filepath.Join(profileDir, "cpu.pprof"), r.Committed)
	return r, err
}
