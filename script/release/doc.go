// Command release creates the Git tags and the downloadable files of a release. It is a separate module, so that its
// dependencies do not become dependencies of Qiao.
//
//	make tags VERSION=v1.2.3      # sets the version in the go.mod files, commits, and tags each module
//	make release VERSION=v1.2.3   # writes the files to dist/
//	git push origin main --follow-tags
//
// The files are the program archives, Linux packages, container image, Helm chart, jars, bills of materials and
// checksums. All are built from one commit, and the build is reproducible: it gives the same bytes on any machine.
// modules.go implements the tagging, and build.go the build.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"

	"golang.org/x/mod/semver"
)

const usage = `want one of
  release tag VERSION            set the version in all go.mod files, commit them, and tag each module
  release build VERSION [OS/ARCH...]
                                 write the files of the release, or those for some platforms, to dist/
VERSION is v and three numbers, such as v1.2.3 or v1.3.0-rc.1`

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "release:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	if len(args) < 2 || !isValidVersion(args[1]) {
		return errors.New(usage)
	}
	root, err := output(ctx, "", "git", "rev-parse", "--show-toplevel")
	if err != nil {
		return err
	}
	switch {
	case args[0] == "tag" && len(args) == 2:
		return tagRelease(ctx, root, args[1])
	case args[0] == "build":
		chosen := platforms
		if len(args) > 2 {
			chosen = nil
		}
		for _, name := range args[2:] {
			i := slices.IndexFunc(platforms, func(p platform) bool { return p.String() == name })
			if i < 0 {
				return fmt.Errorf("there is no release for %q: want some of %v", name, platforms)
			}
			chosen = append(chosen, platforms[i])
		}
		return build(ctx, root, args[1], chosen)
	}
	return errors.New(usage)
}

// isValidVersion reports whether version is a canonical semantic version, which Go, Debian and RPM all accept.
func isValidVersion(version string) bool {
	return semver.IsValid(version) && semver.Canonical(version) == version
}

// output runs a program in dir and returns its trimmed standard output. If the program fails, the error includes all of
// its output.
func output(ctx context.Context, dir, name string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = dir
	text, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("%s %s: %w\n%s%s", name, strings.Join(args, " "), err, text, exit.Stderr)
	}
	return strings.TrimSpace(string(text)), err
}
