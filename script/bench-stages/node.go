package main

import (
	"bytes"
	"context"
	"errors"
	"log"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"runtime/pprof"

	"github.com/qiao-tx/qiao/server/config"
	"github.com/qiao-tx/qiao/server/daemon"
)

// nodeCommand is the first argument with which the program starts itself as a node.
const nodeCommand = "node"

// serveNode runs one coordinator node. The first argument is the directory for the profiles. The other arguments are
// settings in the form of environment variables, such as QIAO_DATA=dir.
func serveNode(args []string) error {
	if len(args) == 0 {
		return errors.New("run the program without arguments: it starts its nodes itself")
	}
	loaded, err := config.Load(config.Sources{Environ: args[1:]})
	if err != nil {
		return err
	}
	go func() { log.Fatal(serveProfileCommands(args[0])) }()
	logger := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	return daemon.Run(context.Background(), loaded.Config, logger, daemon.Parts{OpenStore: daemon.OpenEmbedded})
}

// serveProfileCommands lets the parent process control profiling through standard input. One byte starts the profiles,
// and the next byte saves them in dir. Each byte is echoed as an acknowledgement. The function returns when the input
// ends, which makes the node exit, so no node outlives the benchmark.
func serveProfileCommands(dir string) error {
	var cpu bytes.Buffer
	command := make([]byte, 1)
	for start := true; ; start = !start {
		_, err := os.Stdin.Read(command)
		if err != nil {
			return err
		}
		if start {
			runtime.SetMutexProfileFraction(100)
			runtime.SetBlockProfileRate(10_000_000) // sample rarely, so that the sampling does not show in the CPU profile
			err = pprof.StartCPUProfile(&cpu)
		} else {
			pprof.StopCPUProfile()
			err = saveProfiles(dir, cpu.Bytes())
		}
		if err != nil {
			return err
		}
		if _, err := os.Stdout.Write(command); err != nil {
			return err
		}
	}
}

func saveProfiles(dir string, cpu []byte) error {
	err := errors.Join(os.MkdirAll(dir, 0o750), os.WriteFile(filepath.Join(dir, "cpu.pprof"), cpu, 0o600))
	for _, name := range []string{"mutex", "block"} {
		var b bytes.Buffer
		err = errors.Join(err, pprof.Lookup(name).WriteTo(&b, 0))
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, name+".pprof"), b.Bytes(), 0o600))
	}
	return err
}
