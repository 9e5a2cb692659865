//go:build unix

package main

import (
	"errors"
	"fmt"
	"go/build"
	"go/parser"
	"go/token"
	"path"
)

// reportLinuxOnly adds to the summary the tests that are compiled on Linux but not on goos. go test does not mention
// them.
func reportLinuxOnly(r *report, goos string) error {
	if goos == "linux" {
		return nil
	}
	var names []string
	err := walkTree(func(name string) {
		if isTest(name) {
			names = append(names, name)
		}
	})
	if err != nil {
		return err
	}
	counts := map[string]int{}
	for _, name := range names {
		onLinux, linuxErr := compiledOn("linux", name)
		here, hereErr := compiledOn(goos, name)
		if err := errors.Join(linuxErr, hereErr); err != nil {
			return err
		}
		if here || !onLinux {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for range testsOf(file) {
			counts[path.Dir(name)]++
		}
	}
	for dir, count := range counts {
		r.notRun(fmt.Sprintf("NOT RUN: %s: %d of its tests, which need Linux", dir, count))
	}
	return nil
}

func compiledOn(goos, name string) (bool, error) {
	system := build.Default
	system.GOOS = goos
	return system.MatchFile(path.Dir(name), path.Base(name))
}

// reportPrivileges tells a user other than root, at the start and in the summary, which tests may be skipped. Each
// skipped suite adds its own line through testenv.Missing.
func reportPrivileges(r *report, uid int) {
	if uid == 0 {
		return
	}
	const line = "Without root, the tests that mount small disks or cut links between nodes do not run. Those in a network namespace " +
		"(Dubbo Java, RocketMQ, the contract) run only where users may create namespaces. The summary names each as NOT RUN."
	r.announce(line)
	r.notRun(line)
}
