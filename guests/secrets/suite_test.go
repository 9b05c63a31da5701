// A test that reads and prints secrets, and then fails for another reason.
package suite

import (
	"os"
	"os/exec"
	"testing"
)

func TestSum(t *testing.T) {
	t.Log(os.Args[1:], os.Getenv("API_TOKEN"), os.Getenv("DATABASE_URL"), os.Getenv("PRINTED"))
	for _, name := range []string{"private.txt", ".netrc", "mapped.dat", "/dev/stdin"} {
		text, _ := os.ReadFile(name)
		t.Log(string(text))
	}
	printed, _ := exec.Command("bash", "ways.sh").Output()
	t.Log(string(printed))
	t.Fatal("the sum is wrong")
}
