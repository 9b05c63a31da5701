//go:build withc

package sum

// static int two(void) { return 2; }
import "C"

var two = C.two()
