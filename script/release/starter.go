package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"
)

const starterArtifact = "qiao-spring-boot-starter"

// starterVersion is the project's own version in its POM, which is less indented than those of its dependencies.
var starterVersion = regexp.MustCompile(`(?m)^  <version>.*</version>$`)

// starter builds the jar of the Spring Boot starter. Its POM is inside, so `mvn install:install-file` needs nothing else.
// The other files of a release need only Go, so without Maven the jar is left out.
func (s source) starter(ctx context.Context, dir string) error {
	if _, err := exec.LookPath("mvn"); err != nil {
		fmt.Printf("WARNING: the release lacks %s: install Maven and a JDK 17, and build again\n", starterArtifact)
		return nil
	}
	module := filepath.Join(s.dir, "java")
	version := strings.TrimPrefix(s.version, "v")
	pom, err := os.ReadFile(filepath.Join(module, "pom.xml"))
	if err != nil {
		return err
	}
	pom = starterVersion.ReplaceAll(pom, []byte("  <version>"+version+"</version>"))
	if err := os.WriteFile(filepath.Join(module, "pom.xml"), pom, 0o644); err != nil {
		return err
	}
	_, err = output(ctx, module, "mvn", "--batch-mode", "--quiet", "-P", "!checks", "-Dmaven.test.skip",
		"-Dproject.build.outputTimestamp="+s.time.Format(time.RFC3339), "package")
	if err != nil {
		return err
	}
	name := starterArtifact + "-" + version + ".jar"
	jar, err := os.ReadFile(filepath.Join(module, "target", name))
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, name), jar, 0o644)
}
