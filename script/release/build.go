package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// platform is an operating system and a CPU architecture for which the programs are built.
type platform struct{ os, arch string }

func (p platform) String() string { return p.os + "/" + p.arch }

// platforms lists the targets of a release. Each target gets an archive. The Linux targets also get .deb and .rpm
// packages, and a container image.
var platforms = []platform{
	{"linux", "amd64"}, {"linux", "arm64"}, {"darwin", "amd64"}, {"darwin", "arm64"}, {"windows", "amd64"}, {"windows", "arm64"},
}

// source is a clean checkout of the release's commit.
type source struct {
	dir     string
	version string
	time    time.Time // time of the commit, used as the timestamp of all files
}

// fileName returns the name of a release file. For example, fileName("linux_amd64", ".deb") returns
// "qiao_1.2.3_linux_amd64.deb".
func (s source) fileName(variant, extension string) string {
	return "qiao_" + strings.TrimPrefix(s.version, "v") + "_" + variant + extension
}

// build writes the files of a release to the directory dist, and replaces its previous contents. It builds from a
// commit, never from the working tree. That commit is the version's tag, or HEAD if the tag does not exist yet.
func build(ctx context.Context, root, version string, chosen []platform) (err error) {
	dir := filepath.Join(root, "dist")
	work, err := os.MkdirTemp("", "qiao-release-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)
	src, err := checkOut(ctx, root, version, filepath.Join(work, "source"))
	if err != nil {
		return err
	}
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}

	programs := map[platform][]string{}
	start := time.Now()
	for i, p := range chosen {
		fmt.Printf("%v: compiling for %v, %d of %d\n", time.Since(start).Round(time.Second), p, i+1, len(chosen))
		programs[p], err = src.compile(ctx, p, work)
		if err != nil {
			return err
		}
	}

	fmt.Printf("%v: packing\n", time.Since(start).Round(time.Second))
	for p, files := range programs {
		if err := errors.Join(src.writeArchive(p, files, dir), src.writeSBOMs(p, files, dir)); err != nil {
			return err
		}
		if p.os != "linux" {
			continue
		}
		if err := src.writeLinuxPackages(ctx, p, files, dir); err != nil {
			return err
		}
	}
	if err := errors.Join(src.writeImage(programs, dir), src.writeChart(dir), src.writeStarterJars(ctx, dir)); err != nil {
		return err
	}
	return writeChecksums(dir)
}

// checkOut clones the tree at the version's tag, or at HEAD if there is none yet.
func checkOut(ctx context.Context, root, version, dir string) (source, error) {
	s := source{dir: dir, version: version}
	commit, err := output(ctx, root, "git", "rev-parse", "--verify", "--quiet", version+"^{commit}")
	if err != nil {
		commit, err = output(ctx, root, "git", "rev-parse", "HEAD")
		if err != nil {
			return s, err
		}
		fmt.Printf("%s is no tag yet: these files are of the last commit, %.12s; to publish them, make tags first\n", version, commit)
	}
	for _, args := range [][]string{
		{"clone", "--quiet", "--shared", "--no-checkout", "--no-tags", root, dir},
		{"-C", dir, "-c", "advice.detachedHead=false", "checkout", "--quiet", commit},
		{"-C", dir, "tag", version}, // go build reads the program's version from this tag
	} {
		if _, err := output(ctx, "", "git", args...); err != nil {
			return s, err
		}
	}
	seconds, err := output(ctx, dir, "git", "log", "-1", "--format=%ct")
	if err != nil {
		return s, err
	}
	unix, err := strconv.ParseInt(seconds, 10, 64)
	s.time = time.Unix(unix, 0).UTC()
	return s, err
}

// commands lists the main packages of the programs in a release.
var commands = []string{"cmd/qiao", "client/rocketmq/qiao-relay"}

// compile builds the programs for a platform into one directory, and returns their paths. It overrides the Go settings
// of this machine and trims source paths, so that the binaries are reproducible.
func (s source) compile(ctx context.Context, p platform, work string) (programs []string, err error) {
	settings := []string{
		"GOOS=" + p.os, "GOARCH=" + p.arch, "CGO_ENABLED=0", "GOFLAGS=", "GOEXPERIMENT=", "GOFIPS140=off", "GOAMD64=v1", "GOARM64=v8.0", "GOWORK=off",
	}
	for _, command := range commands {
		file := filepath.Join(work, p.os+"-"+p.arch, filepath.Base(command))
		if p.os == "windows" {
			file += ".exe"
		}
		args := append(settings, "go", "build", "-trimpath", "-buildvcs=true", "-ldflags=-s -w", "-o", file, ".")
		if _, err := output(ctx, filepath.Join(s.dir, command), "env", args...); err != nil {
			return nil, err
		}
		programs = append(programs, file)
	}
	return programs, nil
}

// writeChecksums writes the file SHA256SUMS for all files in dir, in the format that sha256sum -c reads.
func writeChecksums(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	var text strings.Builder
	for _, e := range entries {
		content, err := os.ReadFile(filepath.Join(dir, e.Name()))
		if err != nil {
			return err
		}
		fmt.Fprintf(&text, "%x  %s\n", sha256.Sum256(content), e.Name())
	}
	return os.WriteFile(filepath.Join(dir, "SHA256SUMS"), []byte(text.String()), 0o644)
}
