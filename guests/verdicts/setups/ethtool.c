// Asks the interface that the argument names by SIOCETHTOOL, and prints a checksum of each whole buffer.
#include <errno.h>
#include <linux/ethtool.h>
#include <linux/sockios.h>
#include <net/if.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>

static uint32_t words[4096];
static struct ifreq request;

// The words after the command are `second`, `third` and `fourth`. The rest is a pattern, in which each write shows.
static void ask(uint32_t command, uint32_t second, uint32_t third, uint32_t fourth)
{
    static int asker;
    if (!asker)
        asker = socket(AF_INET, SOCK_DGRAM, 0);
    memset(words, 0xa5, sizeof words);
    words[0] = command, words[1] = second, words[2] = third, words[3] = fourth;
    request.ifr_data = (void *)words;
    int error = ioctl(asker, SIOCETHTOOL, &request) < 0 ? errno : 0;
    uint32_t sum = 0;
    for (size_t at = 0; at < sizeof words / sizeof *words; at++)
        sum = sum * 31 + words[at];
    printf("%#x: errno %d, %08x\n", command, error, sum);
}

int main(int argc, char **argv)
{
    static const uint32_t fixed[] = {
        ETHTOOL_GSET,      ETHTOOL_GDRVINFO,    ETHTOOL_GWOL,    ETHTOOL_GMSGLVL,   ETHTOOL_GLINK,
        ETHTOOL_GCOALESCE, ETHTOOL_GRINGPARAM,  ETHTOOL_GRXCSUM, ETHTOOL_GTSO,      ETHTOOL_GFLAGS,
        ETHTOOL_GCHANNELS, ETHTOOL_GET_TS_INFO, ETHTOOL_GEEE,    ETHTOOL_GFECPARAM, 0x7777,
    };
    snprintf(request.ifr_name, sizeof request.ifr_name, "%s", argv[argc - 1]);
    for (size_t at = 0; at < sizeof fixed / sizeof *fixed; at++)
        ask(fixed[at], 0, 0, 0);
    ask(ETHTOOL_GPERMADDR, 32, 0, 0);
    ask(ETHTOOL_GSSET_INFO, 0, 1 << ETH_SS_FEATURES | 1 << ETH_SS_STATS, 0);
    ask(ETHTOOL_GSTRINGS, ETH_SS_FEATURES, 0, 0);
    ask(ETHTOOL_GSTATS, 0, 0, 0);
    ask(ETHTOOL_GFEATURES, 1, 0, 0);
    ask(ETHTOOL_GFEATURES, 100, 0, 0);
    // The first answer has the negated number of words in each bitmap.
    ask(ETHTOOL_GLINKSETTINGS, 0, 0, 0);
    ask(ETHTOOL_GLINKSETTINGS, 0, 0, (uint32_t)-(int8_t)(words[3] >> 24) << 24);
    return 0;
}
