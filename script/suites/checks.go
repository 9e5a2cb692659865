//go:build unix

package main

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"
)

const staticcheck = "honnef.co/go/tools/cmd/staticcheck@v0.8.2"

// lint implements make lint: it runs the static checks on all modules, and the tests of script/tidy.
func lint(ctx context.Context, r *report, _ []string) error {
	modules, err := findModules()
	if err != nil {
		return err
	}
	check(ctx, r, byModule(r, modules, []string{"./..."}))
	invocation{module: ".", packages: []string{"./" + tidyDir}}.run(ctx, r)
	return nil
}

// check runs gofmt on the whole tree. It then runs go mod tidy, go vet and staticcheck, one module at a time. patterns
// maps a module's directory to the package patterns to check in it.
//
// No check is built with the race detector. The checks therefore share the cached analysis of dependencies, and reuse
// the packages that make test has compiled.
//
// vet and staticcheck run at a low priority. When tests run at the same time, the tests get the CPU first, and the
// checks use it while the tests wait for their servers.
func check(ctx context.Context, r *report, patterns map[string][]string) {
	r.step("gofmt", func() (string, error) { return unformatted(ctx) })
	for _, m := range slices.Sorted(maps.Keys(patterns)) {
		r.commandStep(ctx, "go.mod is tidy ("+m+")", "go", "-C", m, "mod", "tidy", "-diff")
		r.commandStep(ctx, "vet ("+m+")", append([]string{"nice", "go", "-C", m, "vet"}, patterns[m]...)...)
		r.commandStep(ctx, "staticcheck ("+m+")",
			append([]string{"nice", "env", "GOGC=400", "GOMEMLIMIT=4GiB", "go", "-C", m, "run", staticcheck}, patterns[m]...)...)
	}
}

// unformatted lists the files that gofmt would change.
func unformatted(ctx context.Context) (string, error) {
	args := []string{"gofmt", "-l"}
	err := walkTree(func(path string) {
		if filepath.Ext(path) == ".go" {
			args = append(args, path)
		}
	})
	if err != nil {
		return "", err
	}
	text, err := combinedOutput(ctx, args...)
	if err == nil && text != "" {
		return text, errors.New("gofmt -w these files")
	}
	return text, err
}

// neighbourModules lists the modules whose dependencies take minutes to compile. This program skips them; make
// neighbours checks and tests them instead.
var neighbourModules = []string{"client/pixiu", "samples/cloudwego", "samples/gozero", "test/jaeger"}

// inNeighbourModule reports whether dir is inside one of the modules in neighbourModules.
func inNeighbourModule(dir string) bool { return isBelow(dir, neighbourModules) }

// isBelow reports whether dir is one of the directories in parents, or inside one.
func isBelow(dir string, parents []string) bool {
	return slices.ContainsFunc(parents, func(parent string) bool { return strings.HasPrefix(dir+"/", parent+"/") })
}

// findModules returns the directories of the tree's modules, except for the modules in neighbourModules. The root
// module, ".", comes first.
func findModules() (modules []string, err error) {
	err = walkTree(func(path string) {
		if filepath.Base(path) == "go.mod" && !inNeighbourModule(filepath.Dir(path)) {
			modules = append(modules, filepath.Dir(path))
		}
	})
	if err != nil {
		return nil, err
	}
	slices.SortFunc(modules, func(a, b string) int { return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b)) })
	if len(modules) == 0 || modules[0] != "." {
		return nil, errors.New("there is no go.mod here: run this at the root of the tree")
	}
	return modules, nil
}

// walkTree calls visit for each file in the tree. It skips testdata directories, which hold fixtures, and hidden
// directories such as .cache, which holds build output.
func walkTree(visit func(path string)) error {
	return filepath.WalkDir(".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && path != "." && (entry.Name() == "testdata" || strings.HasPrefix(entry.Name(), ".")):
			return filepath.SkipDir
		case !entry.IsDir():
			visit(path)
		}
		return nil
	})
}
