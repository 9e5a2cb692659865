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
	packages, err := goList(ctx, "./...")
	if err != nil {
		return err
	}
	environment, err := prepare(ctx, r, nil) // start no database servers
	if err != nil {
		return err
	}
	environment = append(environment, testenv.IntegrationVariable+"=")
	var others sync.WaitGroup
	defer others.Wait()
	others.Go(func() {
		for _, m := range modules[1:] {
			if inFirstTier(m) {
				testSerially(ctx, r, invocation{module: m, packages: []string{"./..."}, environment: environment})
			}
		}
	})
	r.notRunOf("NOT RUN: the modules %s: make integration tests them", slices.DeleteFunc(slices.Clone(modules[1:]), inFirstTier))
	testInParallel(ctx, r, invocation{module: ".", packages: packages, environment: environment}, 2)
	return nil
}

// inFirstTier reports whether make test covers a nested module.
func inFirstTier(module string) bool {
	return strings.HasPrefix(module, "client/") && !slices.Contains(heavyAdapters, module)
}

// testInParallel runs go test on NumCPU+extra packages in parallel. It uses more packages than CPUs because tests spend
// most of their time waiting.
func testInParallel(ctx context.Context, r *report, t invocation, extra int) {
	t.packages = slowestFirst(t.packages)
	t.runFlags = append(t.runFlags, "-vet=off", fmt.Sprint("-timeout=", packageTimeout), fmt.Sprint("-p=", runtime.NumCPU()+extra))
	t.run(ctx, r)
}
