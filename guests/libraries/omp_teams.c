// The teams race on `arrivals`, although libgomp runs one after the other.
int arrivals;

int main(void) {
#pragma omp teams num_teams(2)
    arrivals++;
}
