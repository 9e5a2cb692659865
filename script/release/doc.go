// Command release makes the tags and the files of a release. It is a module of its own, so
// that what it needs is no dependency of Qiao.
//
//	make tags VERSION=v1.2.3      the go.mod files name the version; a commit, and a tag for each module
//	make release VERSION=v1.2.3   the files to download, in dist/
//	git push origin main --follow-tags
//
// It makes versions of the tree's modules; programs, packages, image, chart, jars, bills of materials and checksums of
// one commit, the same bytes wherever they are built.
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
	if len(args) < 2 || !valid(args[1]) {
		return errors.New(usage)
	}
	root, err := output(ctx, "", "git", "rev-parse", "--show-toplevel")
	if err != nil {
		return err
	}
	switch {
	case args[0] == "tag" && len(args) == 2:
		return tag(ctx, root, args[1])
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

// valid reports whether Go, Debian and RPM all take the version.
func valid(version string) bool {
	return semver.IsValid(version) && semver.Canonical(version) == version
}

// output runs a program in a directory and returns what it printed.
func output(ctx context.Context, dir, name string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = dir
	text, err := cmd.Output()
	if ended := (*exec.ExitError)(nil); errors.As(err, &ended) {
		err = fmt.Errorf("%s %s: %w\n%s%s", name, strings.Join(args, " "), err, text, ended.Stderr)
	}
	return strings.TrimSpace(string(text)), err
}
