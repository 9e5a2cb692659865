//go:build linux

package redis

import (
	"testing"

	"github.com/qiao-tx/qiao/internal/testing/electiontest"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/storage/shared"
)

func TestElection(t *testing.T) {
	parts := map[string]func(*testing.T){}
	for name, start := range topologies {
		parts[name] = func(t *testing.T) {
			cfg, _ := start(t)
			electiontest.Run(t, func(t *testing.T, elects bool) shared.Electoral {
				cfg.Elects = elects
				return open(t, cfg)
			})
		}
	}
	testenv.Together(t, parts)
}
