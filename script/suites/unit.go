//go:build unix

package main

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// heavyAdapters lists the adapter modules that make test leaves to make integration. Each is a thin layer over a large
// framework, and together those frameworks are a quarter of the code that make test would otherwise compile.
var heavyAdapters = []string{"client/dubbo", "client/dubbomq", "client/gin", "client/naming/xds", "client/rocketmq"}

// testUnit implements make test. It runs the equivalent of go test ./... in the root module and in the modules under
// client/, except for heavyAdapters. Integration tests are disabled, so only a Go toolchain is needed.
func testUnit(ctx context.Context, r *report, _ []string) error {
	modules, err := findModules()
	if err != nil {
		return err
	}
	packages, err := list(ctx, "./...")
	if err != nil {
		return err
	}
	environment, err := prepare(ctx, r, nil)
	if err != nil {
		return err
	}
	environment = append(environment, testenv.IntegrationVariable+"=")
	var others sync.WaitGroup
	defer others.Wait()
	others.Go(func() {
		for _, m := range modules[1:] {
			if inFirstTier(m) {
				testBeside(ctx, r, tests{module: m, packages: []string{"./..."}, environment: environment})
			}
		}
	})
	r.notRunOf("NOT RUN: the modules %s: make integration tests them", slices.DeleteFunc(slices.Clone(modules[1:]), inFirstTier))
	testRoot(ctx, r, tests{module: ".", packages: packages, environment: environment}, 2)
	return nil
}

// inFirstTier reports whether make test covers a nested module.
func inFirstTier(module string) bool {
	return strings.HasPrefix(module, "client/") && !slices.Contains(heavyAdapters, module)
}

// testRoot runs go test on NumCPU+extra packages in parallel. It uses more packages than CPUs because tests spend most
// of their time waiting.
func testRoot(ctx context.Context, r *report, t tests, extra int) {
	t.packages = longestFirst(t.packages)
	t.speed = append(t.speed, "-vet=off", fmt.Sprint("-timeout=", longestRun), fmt.Sprint("-p=", runtime.NumCPU()+extra))
	t.run(ctx, r)
}
