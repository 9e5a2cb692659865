//go:build unix

package main

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"sync"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// testUnit implements make test. It runs the equivalent of go test ./... in the root module and in the modules under
// client/. Integration tests are disabled, so only a Go toolchain is needed.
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
		var left []string
		for _, m := range longestFirst(modules[1:]) {
			if strings.HasPrefix(m, "client/") {
				testBeside(ctx, r, tests{module: m, packages: []string{"./..."}, environment: environment})
			} else {
				left = append(left, m)
			}
		}
		r.notRun("make integration also tests the modules " + strings.Join(left, ", "))
	})
	testRoot(ctx, r, tests{module: ".", packages: packages, environment: environment}, 2)
	return nil
}

// testRoot runs go test on NumCPU+extra packages in parallel. It uses more packages than CPUs because tests spend most
// of their time waiting.
func testRoot(ctx context.Context, r *report, t tests, extra int) {
	t.packages = longestFirst(t.packages)
	t.speed = append(t.speed, "-vet=off", fmt.Sprint("-timeout=", longestRun), fmt.Sprint("-p=", runtime.NumCPU()+extra))
	t.run(ctx, r)
}
