package main

import (
	"context"
	"path/filepath"
	"strconv"
	"strings"
)

// nfpmTool is the tool that builds the Linux packages. It runs through "go run" and is not in go.mod, because it would add
// many dependencies to this module.
const nfpmTool = "github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.46.3"

// writeLinuxPackages writes a .deb and an .rpm package to dir. packaging/nfpm.yaml defines their contents.
func (s source) writeLinuxPackages(ctx context.Context, p platform, programs []string, dir string) error {
	for _, format := range []string{"deb", "rpm"} {
		settings := []string{
			"VERSION=" + strings.TrimPrefix(s.version, "v"), "ARCH=" + p.arch, "PROGRAMS=" + filepath.Dir(programs[0]),
			"SOURCE_DATE_EPOCH=" + strconv.FormatInt(s.time.Unix(), 10),
		}
		file := filepath.Join(dir, s.fileName(p.os+"_"+p.arch, "."+format))
		args := append(settings, "go", "run", nfpmTool, "package", "--config", "packaging/nfpm.yaml", "--packager", format, "--target", file)
		if _, err := output(ctx, s.dir, "env", args...); err != nil {
			return err
		}
	}
	return nil
}
