package sum

import (
	"flag"
	"testing"
)

// With the argument "fail" this fails, and with "race" it fails only under the race detector.
func TestAdd(t *testing.T) {
	total := Add(flag.Arg(0) == "race")
	if flag.Arg(0) == "fail" {
		t.Fatal("the total is", total)
	}
}
