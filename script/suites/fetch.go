//go:build unix

package main

import (
	"context"
	"os"
	"path/filepath"
	"sync"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// mavenProjects are the directories of the pom.xml files that integration tests hand to Maven unchanged and without
// options.
var mavenProjects = []string{
	"test/javaclient/peer", "internal/testing/testenv/javatc", "test/javaclient/spring", "client/dubbo/internal/dubbojava/java",
	"test/javaclient/v0", "internal/testing/testenv/rocketmq", "client/dubbomq/testdata/java", "client/grpc/testdata/java",
	"script/tidy/testdata/checkstyle", "test/javaclient/stock", "client/dubbo/internal/dubbojava/plans",
}

// fetch downloads the largest dependencies of the integration tests into the user's caches. CI runs it in parallel with
// make test.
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
