/* Preloaded into systemd-timedated. A machine shares the host's clock, so a file says whether it is synchronised. */
#include <sys/timex.h>
#include <unistd.h>

int adjtimex(struct timex *clock) {
    int is_synchronised = access("/etc/unsynchronised", F_OK) != 0;

    clock->maxerror = is_synchronised ? 1000 : 16000000;
    clock->status = is_synchronised ? 0 : STA_UNSYNC;
    return is_synchronised ? TIME_OK : TIME_ERROR;
}
