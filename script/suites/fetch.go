//go:build unix

package main

import (
	"context"
	"os"
	"path/filepath"
	"sync"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// mavenProjects are the directories of the pom.xml files that the tests of make ci hand to Maven unchanged and without
// options.
var mavenProjects = []string{
	"test/contract/java",
	"script/tidy/testdata/checkstyle", "test/javaclient/peer", "client/dubbo/internal/dubbojava/java", "client/grpc/testdata/java",
}

// fetch downloads the largest dependencies of make ci into the user's caches. CI runs it while it compiles.
func fetch(_ context.Context, r *report, _ []string) error {
	var servers sync.WaitGroup
	defer servers.Wait()
	servers.Go(func() {
		r.step("database servers", func() (string, error) { return "", testenv.FetchServers() })
	})
	for _, dir := range mavenProjects {
		r.step("Java libraries of "+dir, func() (string, error) {
			pom, err := os.ReadFile(filepath.Join(dir, "pom.xml"))
			if err != nil {
				return "", err
			}
			_, err = testenv.MavenClasspath(pom)
			return "", err
		})
	}
	return nil
}
