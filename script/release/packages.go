package main

import (
	"context"
	"path/filepath"
	"strconv"
	"strings"
)

// nfpm is the tool that builds the Linux packages. It runs through "go run" and is not in go.mod, because it would add
// many dependencies to this module.
const nfpm = "github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.46.3"

// packages writes a .deb and an .rpm package to dir. packaging/nfpm.yaml defines their contents.
func (s source) packages(ctx context.Context, p platform, programs []string, dir string) error {
	for _, form := range []string{"deb", "rpm"} {
		settings := []string{
			"VERSION=" + strings.TrimPrefix(s.version, "v"), "ARCH=" + p.arch, "PROGRAMS=" + filepath.Dir(programs[0]),
			"SOURCE_DATE_EPOCH=" + strconv.FormatInt(s.time.Unix(), 10),
		}
		file := filepath.Join(dir, s.name(p.os+"_"+p.arch, "."+form))
		args := append(settings, "go", "run", nfpm, "package", "--config", "packaging/nfpm.yaml", "--packager", form, "--target", file)
		if _, err := output(ctx, s.dir, "env", args...); err != nil {
			return err
		}
	}
	return nil
}
