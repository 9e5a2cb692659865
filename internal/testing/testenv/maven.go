//go:build unix

package testenv

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// NeedJava ends the test as Missing does where the machine lacks Java, its
// compiler or Maven.
func NeedJava(t testing.TB) {
	t.Helper()
	Integration(t)
	for _, tool := range []string{"java", "javac", "mvn"} {
		if _, err := exec.LookPath(tool); err != nil {
			Missing(t, tool, "apt-get install openjdk-17-jdk-headless maven")
		}
	}
}

// MavenOptions are for the environment variable MAVEN_OPTS: Maven ends before its code is worth
// compiling well.
const MavenOptions = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:+UnlockDiagnosticVMOptions -XX:-BytecodeVerificationRemote"

// maven is the command that runs Maven.
func maven(arguments ...string) *exec.Cmd {
	cmd := exec.Command("mvn", append([]string{"-q", "-B"}, arguments...)...)
	cmd.Env = append(os.Environ(), "MAVEN_OPTS="+MavenOptions+" "+os.Getenv("MAVEN_OPTS"))
	return cmd
}

// MavenClasspath has Maven fetch the dependencies that a pom.xml names, and returns the
// class path of them all. Options are Maven's. Maven is asked once for each pom.xml, and
// again when a library has gone from its repository.
func MavenClasspath(pom []byte, options ...string) (classpath string, err error) {
	ask := func(dir string) error { return askMaven(dir, pom, options) }
	dir, err := Cached("classpath", slices.Concat(pom, []byte(strings.Join(options, "\x00"))), ask)
	if err != nil {
		return "", err
	}
	text, err := os.ReadFile(filepath.Join(dir, "classpath"))
	if err != nil {
		return "", err
	}
	for _, library := range filepath.SplitList(string(text)) {
		if _, err := os.Stat(library); err != nil {
			again, err := os.MkdirTemp("", "qiao-maven-")
			if err != nil {
				return "", err
			}
			return string(text), errors.Join(ask(again), os.RemoveAll(again))
		}
	}
	return string(text), nil
}

// MavenPackage has Maven package a project, given by the contents of its files, and returns the directory with the project
// and its results. Maven runs once on this machine for each set of files.
func MavenPackage(files map[string][]byte) (dir string, err error) {
	var content []byte
	for _, name := range slices.Sorted(maps.Keys(files)) {
		content = fmt.Appendf(content, "\x00%s\x00%s", name, files[name])
	}
	return Cached("maven", content, func(dir string) error {
		for name, content := range files {
			if err := writeFile(filepath.Join(dir, name), content); err != nil {
				return err
			}
		}
		cmd := maven("-f", dir, "package")
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w\n%s", cmd, err, out)
		}
		return nil
	})
}

// askMaven writes the class path of a pom.xml to the file classpath in dir.
func askMaven(dir string, pom []byte, options []string) error {
	file := filepath.Join(dir, "pom.xml")
	if err := os.WriteFile(file, pom, 0o600); err != nil {
		return err
	}
	cmd := maven(append(options, "-f", file, "dependency:build-classpath", "-Dmdep.outputFile="+filepath.Join(dir, "classpath"))...)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", cmd, err, out)
	}
	return nil
}
